//! Counts the parts of a component before it is compiled.
//!
//! Instances of components take core instances, memories and tables from a pool. Without a limit on
//! each, a component could be accepted although it does not fit into the pool, or it could exhaust
//! the pool for all others. Parts are counted here as often as they are defined. Wasmtime counts
//! repeated instantiations, with the same limits, when it loads the component (see `engine::pool`).

use wasmparser::{ComponentInstance, Instance, Parser, Payload};

use crate::examine::{ExamineError, not_wasm};

/// Core modules. A Rust component has about 4, and one written in Python 38.
pub(crate) const MODULES_MAX: u32 = 64;
/// Core instances in one instance.
pub(crate) const MODULE_INSTANCES_MAX: u32 = 64;
/// Linear memories in one instance. One written in JavaScript has its own, and two empty ones of
/// the modules that replace WASI.
pub(crate) const MEMORIES_MAX: u32 = 3;
/// Tables in one instance. A Rust component has about 2.
pub(crate) const TABLES_MAX: u32 = 16;
/// Nested components. Tools create one for each exported interface, and one written in JavaScript
/// has 24. Each can be instantiated by all others, so that a few can result in many instances. The
/// time and memory of the compiler's process limit that.
const COMPONENTS_MAX: u32 = 32;
/// Instances of nested components.
const COMPONENT_INSTANCES_MAX: u32 = 32;
/// Levels of nesting, including the outermost component and core modules.
const DEPTH_MAX: u32 = 4;
/// Functions. Python's interpreter and its libraries have about 20,000.
const FUNCTIONS_MAX: u32 = 100_000;
/// Types, of core modules and of components.
const TYPES_MAX: u32 = 100_000;

/// The size of the code from which a component counts as an interpreter. That of JavaScript has 680 kB,
/// and the largest standard recipe half as much. Released components name no language, and a compiled
/// recipe of this size gains no time by the additional fuel.
const INTERPRETER_CODE_BYTES: u64 = 512 * 1024;

/// Returns whether a component gets the fuel of an interpreter.
pub(crate) fn is_interpreter(bytes: &[u8]) -> bool {
    let sizes = Parser::new(0).parse_all(bytes).map_while(Result::ok);
    let sizes = sizes.filter_map(|payload| match payload {
        Payload::CodeSectionStart { size, .. } => Some(u64::from(size)),
        _ => None,
    });
    sizes.sum::<u64>() >= INTERPRETER_CODE_BYTES
}

/// The number of parts seen so far.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    depth: u32,
    modules: u32,
    module_instances: u32,
    memories: u32,
    tables: u32,
    components: u32,
    component_instances: u32,
    functions: u32,
    types: u32,
}

impl Contents {
    /// Counts a section of the component or of something nested in it.
    pub(crate) fn add(&mut self, payload: &Payload<'_>) -> Result<(), ExamineError> {
        match payload {
            Payload::Version { .. } => add(&mut self.depth, 1, "levels of nesting", DEPTH_MAX),
            Payload::End(_) => {
                self.depth = self.depth.saturating_sub(1);
                Ok(())
            }
            Payload::ModuleSection { .. } => add(&mut self.modules, 1, "core modules", MODULES_MAX),
            Payload::ComponentSection { .. } => {
                add(&mut self.components, 1, "nested components", COMPONENTS_MAX)
            }
            Payload::InstanceSection(instances) => {
                for instance in instances.clone() {
                    if matches!(instance.map_err(not_wasm)?, Instance::Instantiate { .. }) {
                        let count = &mut self.module_instances;
                        add(count, 1, "core instances", MODULE_INSTANCES_MAX)?;
                    }
                }
                Ok(())
            }
            Payload::ComponentInstanceSection(instances) => {
                for instance in instances.clone() {
                    let instance = instance.map_err(not_wasm)?;
                    if matches!(instance, ComponentInstance::Instantiate { .. }) {
                        let count = &mut self.component_instances;
                        add(count, 1, "component instances", COMPONENT_INSTANCES_MAX)?;
                    }
                }
                Ok(())
            }
            Payload::MemorySection(part) => {
                add(&mut self.memories, part.count(), "memories", MEMORIES_MAX)
            }
            Payload::TableSection(part) => {
                add(&mut self.tables, part.count(), "tables", TABLES_MAX)
            }
            Payload::FunctionSection(part) => add(
                &mut self.functions,
                part.count(),
                "functions",
                FUNCTIONS_MAX,
            ),
            Payload::ComponentCanonicalSection(part) => add(
                &mut self.functions,
                part.count(),
                "functions",
                FUNCTIONS_MAX,
            ),
            Payload::TypeSection(part) => add(&mut self.types, part.count(), "types", TYPES_MAX),
            Payload::CoreTypeSection(part) => {
                add(&mut self.types, part.count(), "types", TYPES_MAX)
            }
            Payload::ComponentTypeSection(part) => {
                add(&mut self.types, part.count(), "types", TYPES_MAX)
            }
            _ => Ok(()),
        }
    }
}

fn add(count: &mut u32, more: u32, what: &'static str, count_max: u32) -> Result<(), ExamineError> {
    *count = count.saturating_add(more);
    if *count <= count_max {
        return Ok(());
    }
    Err(ExamineError::TooMuch {
        what,
        count: *count,
        count_max,
    })
}
