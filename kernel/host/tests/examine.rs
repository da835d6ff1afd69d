//! Data that cannot be a plugin is refused with the reason, before any of its code runs.

use crate::support;
use std::time::Duration;

use crate::support::{component, sandbox};
use folkmoot_host::compile::CompileError;
use folkmoot_host::examine::gate;
use folkmoot_host::{CallLimits, Compiler, Components, ExamineError, Manifest, World};
use folkmoot_proto::Digest;
use rustix::time::{ClockId, clock_gettime};
use wasm_encoder::{
    Component, ComponentExportKind, ComponentExportSection, ComponentImportSection,
    ComponentInstanceSection, ComponentTypeRef, ComponentTypeSection, ComponentValType,
    InstanceSection, InstanceType, MemorySection, MemoryType, Module, ModuleArg, ModuleSection,
    NestedComponentSection, PrimitiveValType, RefType, TableSection, TableType,
};

/// Much more than the guests of the tests need.
const BYTES_MAX: usize = 1024 * 1024;

fn examine(bytes: &[u8]) -> Result<Manifest, ExamineError> {
    support::components().examine(Digest::sha256(bytes), bytes, BYTES_MAX, &|| false)
}

/// Creates a component that imports an instance with the function `write`, which takes a value of
/// this type.
fn importing(name: &str, takes: PrimitiveValType) -> Vec<u8> {
    importing_into(name, takes, "folkmoot:plugin/guest@0.1.0")
}

/// Does the same, and exports an empty instance of this name.
fn importing_into(name: &str, takes: PrimitiveValType, export: &str) -> Vec<u8> {
    let mut component = Component::new();
    let mut instance = InstanceType::new();
    instance
        .ty()
        .function()
        .params([("message", ComponentValType::Primitive(takes))])
        .result(None);
    instance.export("write", ComponentTypeRef::Func(0));
    let mut types = ComponentTypeSection::new();
    types.instance(&instance);
    component.section(&types);
    let mut imports = ComponentImportSection::new();
    imports.import(name, ComponentTypeRef::Instance(0));
    component.section(&imports);
    export_empty(&mut component, export, 1);
    component.finish()
}

/// Creates a component that exports an empty instance.
pub(crate) fn exporting(name: &str) -> Vec<u8> {
    let mut component = Component::new();
    export_empty(&mut component, name, 0);
    component.finish()
}

fn export_empty(component: &mut Component, name: &str, instance: u32) {
    let mut instances = ComponentInstanceSection::new();
    instances.export_items::<&str, _>([]);
    component.section(&instances);
    let mut exports = ComponentExportSection::new();
    exports.export(name, ComponentExportKind::Instance, instance, None);
    component.section(&exports);
}

#[test]
fn the_standard_plugins_describe_themselves() {
    let lock = examine(&component("lock")).expect("a plugin");
    assert_eq!((lock.name.as_str(), lock.state_version), ("lock", 1));
    let names = |manifest: Manifest| {
        let operations = manifest.operations.into_iter();
        operations
            .map(|operation| operation.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(lock), ["acquire", "release"]);
    let counter = examine(&component("counter")).expect("a plugin");
    assert_eq!(names(counter), ["add", "read", "reset"]);
}

#[test]
fn wasi_is_refused_by_name() {
    for import in [
        "wasi:clocks/monotonic-clock@0.2.0",
        "wasi:cli/environment@0.2.6",
    ] {
        let error = examine(&importing(import, PrimitiveValType::U64)).expect_err("WASI");
        assert!(
            matches!(&error, ExamineError::WasiImport { import: named } if named == import),
            "{error}"
        );
        assert!(error.to_string().contains("wasm32-unknown-unknown"));
    }
}

#[test]
fn an_unknown_import_is_refused_by_name() {
    for import in [
        "acme:telemetry/spans@1.0.0",
        "folkmoot:plugin/shell@0.1.0",
        "folkmoot:plugin/tree@0.2.0",
        "folkmoot:plugin/tree",
        "folkmoot:plugin-x/tree@0.1.0",
    ] {
        let error = examine(&importing(import, PrimitiveValType::U64)).expect_err(import);
        assert!(
            matches!(&error, ExamineError::UnknownImport { import: named, .. } if named == import),
            "{error}"
        );
    }
}

#[test]
fn another_world_is_refused() {
    for export in [
        "wasi:http/incoming-handler@0.2.0",
        "folkmoot:plugin/guest@0.9.0",
    ] {
        let error = examine(&exporting(export)).expect_err(export);
        assert!(matches!(error, ExamineError::MissingExport), "{error}");
    }
}

#[test]
fn the_world_with_other_types_is_refused() {
    let error = examine(&exporting("folkmoot:plugin/guest@0.1.0")).expect_err("no functions");
    assert!(matches!(error, ExamineError::WrongWorld(_)), "{error}");
    let log = "folkmoot:plugin/log@0.1.0";
    let error = examine(&importing(log, PrimitiveValType::U64)).expect_err("no text");
    assert!(matches!(error, ExamineError::WrongWorld(_)), "{error}");
    assert!(error.to_string().contains("write"), "{error}");
}

#[test]
fn data_that_is_not_a_component_is_refused() {
    for bytes in [&b""[..], b"\x7fELF and so on", b"\0asm", b"{}"] {
        let error = examine(bytes).expect_err("not WebAssembly");
        assert!(matches!(error, ExamineError::NotWasm { .. }), "{error}");
    }
    let module = wasm_encoder::Module::new().finish();
    let error = examine(&module).expect_err("a module");
    assert!(matches!(error, ExamineError::CoreModule), "{error}");
}

#[test]
fn a_truncated_component_is_refused() {
    let whole = component("counter");
    // Only custom sections follow the exports, and a component is complete without them.
    let sections = wasmparser::Parser::new(0).parse_all(&whole);
    let exports = sections.filter_map(|section| match section.expect("a section") {
        wasmparser::Payload::ComponentExportSection(exports) => {
            Some(support::indices(exports.range()).end)
        }
        _ => None,
    });
    for length in (0..exports.last().expect("exports")).step_by(997) {
        let error = gate(&whole[..length], BYTES_MAX).expect_err("a part");
        // A part that ends with a section is well-formed, but lacks the exports.
        assert!(
            matches!(
                error,
                ExamineError::NotWasm { .. } | ExamineError::MissingExport
            ),
            "{length}: {error}"
        );
    }
}

#[test]
fn damaged_bytes_never_panic_the_gate() {
    let whole = component("counter");
    for place in (0..whole.len()).step_by(101) {
        for value in [0, 0x7f, 0xff] {
            let mut damaged = whole.clone();
            damaged[place] = value;
            // The result depends on the position, because code is validated only when it is
            // compiled.
            let _ = gate(&damaged, BYTES_MAX);
        }
    }
}

#[test]
fn a_component_with_damaged_code_is_refused() {
    let error = examine(&support::component_with_invalid_code()).expect_err("damaged");
    assert!(matches!(error, ExamineError::Compile(_)), "{error}");
}

#[test]
fn the_maximum_size_is_accepted_and_one_byte_more_refused() {
    let bytes = component("counter");
    assert!(gate(&bytes, bytes.len()).is_ok());
    let error = gate(&bytes, bytes.len() - 1).expect_err("too big");
    assert!(matches!(error, ExamineError::TooBig { .. }), "{error}");
}

#[test]
fn the_gate_compiles_nothing() {
    let bytes = component("lock");
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a time");
    let (begun, looks) = (cpu_time(), 100);
    for _ in 0..looks {
        gate(&bytes, BYTES_MAX).expect("a plugin");
    }
    let look = (cpu_time() - begun) / looks;
    // Measured: 20 to 65 µs. A compilation takes a hundred milliseconds.
    assert!(look.as_millis() < 10, "a look took {look:?}");
}

#[test]
fn invalid_descriptions_are_refused() {
    for json in [
        "",
        "[]",
        "{\"name\": \"x\"}",
        "{\"name\": \"\", \"version\": \"1\", \"state_version\": 1, \"operations\": []}",
        r#"{"name": "x", "version": "1", "state_version": 2, "migrates_back_to": 2, "operations": []}"#,
    ] {
        let error = Manifest::parse(World::Recipe, json).expect_err(json);
        assert!(
            matches!(error, ExamineError::BadDescription { .. }),
            "{error}"
        );
    }
    let long = format!("{}{}", " ".repeat(64 * 1024), "{}");
    let error = Manifest::parse(World::Recipe, &long).expect_err("too long");
    assert!(error.to_string().contains("65536"), "{error}");
}

#[test]
fn the_standard_policies_describe_themselves() {
    for (name, world) in [
        ("sticky-balanced", World::Rebalancer),
        ("rendezvous", World::Rebalancer),
        ("bounded-load", World::Rebalancer),
        ("load-aware", World::Rebalancer),
        ("auto-shard", World::Rebalancer),
        ("fixed-timeout", World::FailureDetector),
        ("phi-accrual", World::FailureDetector),
    ] {
        let policy = examine(&component(name)).expect("a policy");
        assert_eq!((policy.name.as_str(), policy.world), (name, world));
    }
}

/// The core distinguishes recipes and policies by the host's field, which the guest cannot forge.
#[test]
fn the_host_sets_the_world_in_the_description() {
    let world_of = |manifest: &Manifest| {
        let description: serde_json::Value =
            serde_json::from_str(&manifest.json).expect("a description");
        description["world"].as_str().map(str::to_owned)
    };
    let lock = examine(&component("lock")).expect("a plugin");
    assert_eq!(world_of(&lock).as_deref(), Some("recipe"));
    let hostile = examine(&component("hostile-policy")).expect("a policy");
    assert_eq!(world_of(&hostile).as_deref(), Some("rebalancer"));
    assert_eq!(hostile.needs, ["members.live"]);
}

#[test]
fn a_policy_that_needs_an_unknown_column_is_refused() {
    for needs in ["members.mood", "mood.name", "assign.partition", "members"] {
        let json = format!(r#"{{"name": "x", "version": "1", "needs": ["{needs}"]}}"#);
        let error = Manifest::parse(World::Rebalancer, &json).expect_err(needs);
        assert!(
            matches!(&error, ExamineError::MissingColumn { column, .. } if column == needs),
            "{error}"
        );
    }
    let json = r#"{"name": "x", "version": "1", "needs": ["members.live", "replicas.role"]}"#;
    assert!(Manifest::parse(World::Rebalancer, json).is_ok());
}

#[test]
fn only_the_known_columns_in_wants_count() {
    let needs = |wants: &str| {
        let json = format!(r#"{{"name": "x", "version": "1", "wants": {wants}}}"#);
        Manifest::parse(World::Rebalancer, &json)
            .expect(wants)
            .needs
    };
    assert_eq!(
        needs(r#"["members.mood", 7, "members.load"]"#),
        ["members.load"]
    );
    for other in ["null", "true", r#""balance""#, r#"{"zones": 3}"#] {
        assert!(needs(other).is_empty());
    }
}

#[test]
fn a_detector_can_need_the_column_of_the_first_release() {
    let json = r#"{"name": "x", "version": "1", "needs": ["subjects.member"]}"#;
    assert!(Manifest::parse(World::FailureDetector, json).is_ok());
}

#[test]
fn a_policy_imports_nothing_but_the_log() {
    for (export, import) in [
        ("planner", "folkmoot:plugin/tree@0.1.0"),
        ("detector", "folkmoot:plugin/random@0.1.0"),
        ("guest", "folkmoot:plugin/tables@0.1.0"),
    ] {
        let export = format!("folkmoot:plugin/{export}@0.1.0");
        let error = examine(&importing_into(import, PrimitiveValType::U64, &export));
        let error = error.expect_err(import);
        assert!(
            matches!(&error, ExamineError::UnknownImport { import: named, .. } if named == import),
            "{error}"
        );
    }
}

#[test]
fn a_policy_with_other_types_is_refused() {
    for export in ["planner", "detector"] {
        let error = examine(&exporting(&format!("folkmoot:plugin/{export}@0.1.0")));
        let error = error.expect_err("no functions");
        assert!(matches!(error, ExamineError::WrongWorld(_)), "{error}");
    }
}

#[test]
fn a_component_is_of_one_world() {
    let mut both = Component::new();
    export_empty(&mut both, "folkmoot:plugin/guest@0.1.0", 0);
    export_empty(&mut both, "folkmoot:plugin/planner@0.1.0", 1);
    let error = examine(&both.finish()).expect_err("two worlds");
    assert!(matches!(error, ExamineError::TwoWorlds { .. }), "{error}");
}

/// Creates a component with these modules and components, each instantiated the given number of
/// times.
fn made_of(modules: &[(Module, usize)], components: &[(Component, usize)]) -> Vec<u8> {
    let mut component = Component::new();
    for (index, (module, instances)) in (0..).zip(modules) {
        component.section(&ModuleSection(module));
        let mut section = InstanceSection::new();
        for _ in 0..*instances {
            section.instantiate::<[(&str, ModuleArg); 0], &str>(index, []);
        }
        component.section(&section);
    }
    let mut component_instances = 0;
    for (index, (nested, instances)) in (0..).zip(components) {
        component.section(&NestedComponentSection(nested));
        let mut section = ComponentInstanceSection::new();
        for _ in 0..*instances {
            section.instantiate::<[(&str, ComponentExportKind, u32); 0], &str>(index, []);
            component_instances += 1;
        }
        component.section(&section);
    }
    export_empty(
        &mut component,
        "folkmoot:plugin/guest@0.1.0",
        component_instances,
    );
    component.finish()
}

pub(crate) fn modules(count: usize, module: &Module, instances: usize) -> Vec<u8> {
    made_of(&vec![(module.clone(), instances); count], &[])
}

fn with_memories(count: usize) -> Module {
    let mut section = MemorySection::new();
    for _ in 0..count {
        section.memory(MemoryType {
            minimum: 1,
            maximum: None,
            memory64: false,
            shared: false,
            page_size_log2: None,
        });
    }
    let mut module = Module::new();
    module.section(&section);
    module
}

fn with_tables(count: usize) -> Module {
    let mut section = TableSection::new();
    for _ in 0..count {
        section.table(TableType {
            element_type: RefType::FUNCREF,
            table64: false,
            minimum: 1,
            maximum: None,
            shared: false,
        });
    }
    let mut module = Module::new();
    module.section(&section);
    module
}

fn nested(depth: usize) -> Component {
    let mut component = Component::new();
    if depth > 1 {
        component.section(&NestedComponentSection(&nested(depth - 1)));
    }
    component
}

#[test]
fn the_number_of_parts_is_limited() {
    type Made = fn(usize) -> Vec<u8>;
    let bounds: [(&str, usize, Made); 7] = [
        ("core modules", 64, |n| modules(n, &Module::new(), 0)),
        ("core instances", 64, |n| modules(1, &Module::new(), n)),
        ("memories", 3, |n| modules(n, &with_memories(1), 1)),
        ("tables", 16, |n| modules(1, &with_tables(n), 1)),
        ("nested components", 32, |n| {
            made_of(&[], &vec![(Component::new(), 0); n])
        }),
        ("component instances", 32, |n| {
            made_of(&[], &[(Component::new(), n)])
        }),
        // The outermost component is a level too.
        ("levels of nesting", 4, |n| {
            made_of(&[], &[(nested(n - 1), 0)])
        }),
    ];
    for (bounded, cap, made) in bounds {
        gate(&made(cap), BYTES_MAX).unwrap_or_else(|error| panic!("{bounded} at the cap: {error}"));
        let error = gate(&made(cap + 1), BYTES_MAX).expect_err(bounded);
        let above = u32::try_from(cap + 1).expect("small");
        assert!(
            matches!(error, ExamineError::TooMuch { what, count, .. } if what == bounded && count == above),
            "{bounded}: {error}"
        );
    }
}

/// One memory is defined, but an instance has four.
#[test]
fn repeated_instantiations_count() {
    let bytes = modules(1, &with_memories(1), 4);
    gate(&bytes, BYTES_MAX).expect("one memory");
    let directory = tempfile::tempdir().expect("a directory");
    let on_disk = Components::in_directory(sandbox(), Compiler::Here, directory.path());
    for components in [
        Components::in_memory(sandbox()),
        on_disk.expect("a usable directory"),
    ] {
        let error = components
            .examine(Digest::sha256(&bytes), &bytes, BYTES_MAX, &|| false)
            .expect_err("four memories");
        assert!(
            matches!(
                &error,
                ExamineError::Compile(CompileError::Refused { reason }) if reason.contains("memories")
            ),
            "{error}"
        );
        assert!(!error.is_transient());
    }
}

/// A component that was accepted with more memory than a call has could never be called.
#[test]
fn an_examination_gives_no_more_memory_than_a_call() {
    let (examination, call) = (CallLimits::for_examination(), CallLimits::default());
    assert_eq!(examination.memory_bytes, call.memory_bytes);
}
