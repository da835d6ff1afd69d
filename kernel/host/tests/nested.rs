//! Tools for interpreted languages nest components, which exchange strings. Each has its own memory.

use folkmoot_host::{Components, ExamineError, Sandbox};
use folkmoot_proto::Digest;
use wasm_encoder::{
    CanonicalOption, CodeSection, ComponentBuilder, ComponentExportKind, ComponentTypeRef,
    EntityType, ExportKind, ExportSection, Function, FunctionSection, ImportSection, MemorySection,
    MemoryType, Module, ModuleArg, PrimitiveValType, TypeSection, ValType,
};

/// Creates a module with a memory, a function that takes a string, and one that allocates.
fn receiver() -> Module {
    let mut types = TypeSection::new();
    types.ty().function([ValType::I32; 2], []);
    types.ty().function([ValType::I32; 4], [ValType::I32]);
    let mut functions = FunctionSection::new();
    functions.function(0).function(1);
    let mut memories = MemorySection::new();
    memories.memory(MemoryType {
        minimum: 1,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    });
    let mut exports = ExportSection::new();
    exports.export("memory", ExportKind::Memory, 0);
    exports.export("take", ExportKind::Func, 0);
    exports.export("allocate", ExportKind::Func, 1);
    let mut code = CodeSection::new();
    let (mut take, mut allocate) = (Function::new([]), Function::new([]));
    take.instructions().end();
    allocate.instructions().i32_const(0).end();
    code.function(&take).function(&allocate);
    let mut module = Module::new();
    module
        .section(&types)
        .section(&functions)
        .section(&memories);
    module.section(&exports).section(&code);
    module
}

/// Creates a module that imports the function of another component.
fn caller() -> Module {
    let mut types = TypeSection::new();
    types.ty().function([ValType::I32; 2], []);
    let mut imports = ImportSection::new();
    imports.import("other", "take", EntityType::Function(0));
    let mut module = Module::new();
    module.section(&types).section(&imports);
    module
}

/// Adds the type of a function that takes a string.
fn string_function(component: &mut ComponentBuilder) -> u32 {
    let (index, mut function) = component.type_function(None);
    function.params([("text", PrimitiveValType::String)]);
    function.result(None);
    index
}

fn receiving_component() -> ComponentBuilder {
    let mut component = ComponentBuilder::default();
    let module = component.core_module(None, &receiver());
    let instance = component.core_instantiate(None, module, []);
    let mut export = |name, kind| component.core_alias_export(None, instance, name, kind);
    let memory = export("memory", ExportKind::Memory);
    let take = export("take", ExportKind::Func);
    let allocate = export("allocate", ExportKind::Func);
    let ty = string_function(&mut component);
    let options = [
        CanonicalOption::UTF8,
        CanonicalOption::Memory(memory),
        CanonicalOption::Realloc(allocate),
    ];
    let take = component.lift_func(None, take, ty, options);
    component.export("take", ComponentExportKind::Func, take, None);
    component
}

fn calling_component() -> ComponentBuilder {
    let mut component = ComponentBuilder::default();
    let ty = string_function(&mut component);
    let take = component.import("take", ComponentTypeRef::Func(ty));
    let own = component.core_module(None, &receiver());
    let own = component.core_instantiate(None, own, []);
    let memory = component.core_alias_export(None, own, "memory", ExportKind::Memory);
    let options = [CanonicalOption::UTF8, CanonicalOption::Memory(memory)];
    let take = component.lower_func(None, take, options);
    let other = component.core_instantiate_exports(None, [("take", ExportKind::Func, take)]);
    let caller = component.core_module(None, &caller());
    component.core_instantiate(None, caller, [("other", ModuleArg::Instance(other))]);
    component
}

#[test]
fn nested_components_can_exchange_strings() {
    let mut component = ComponentBuilder::default();
    let receiver = component.component(None, receiving_component());
    let receiver = component.instantiate::<_, &str>(None, receiver, []);
    let take = component.alias_export(receiver, "take", ComponentExportKind::Func);
    let caller = component.component(None, calling_component());
    component.instantiate(None, caller, [("take", ComponentExportKind::Func, take)]);
    let empty = component.component(None, ComponentBuilder::default());
    let empty = component.instantiate::<_, &str>(None, empty, []);
    let guest = "folkmoot:plugin/guest@0.1.0";
    component.export(guest, ComponentExportKind::Instance, empty, None);
    let bytes = component.finish();

    let components = Components::in_memory(Sandbox::new().expect("a sandbox"));
    let examined = components.examine(Digest::sha256(&bytes), &bytes, bytes.len(), &|| false);
    // It compiles, but exports no functions.
    let error = examined.expect_err("no plugin");
    assert!(matches!(error, ExamineError::WrongWorld(_)), "{error}");
}
