//! Checks whether bytes are a component that can be a plugin, before it is installed (rule R31).
//!
//! The imports of a component determine what it could do. They are checked first, without compiling
//! anything, which takes a few dozen microseconds. Then the component is compiled, which validates
//! the rest, and asked for its description.

use core::fmt;

use folkmoot_core::plugin::{CHECKS_CONFIGURATION, NEEDS_FEATURE_LEVEL, PluginFault};
use serde::Deserialize;
use wasmparser::{Encoding, Parser, Payload};

use crate::compile::CompileError;
use crate::contents::Contents;
use crate::limits::DESCRIPTION_BYTES_MAX;
use crate::schemas::SchemaError;
use crate::world::{World, WrongWorld};

/// The package whose interfaces a plugin can import.
const PACKAGE: &str = "folkmoot:plugin";
/// The version of the package that this host supports.
const VERSION: &str = "0.1.0";
/// The interfaces of other packages that a recipe can import, each with the feature level at which all
/// servers provide it.
const LATER_INTERFACES: [(&str, u32); 7] = [
    ("folkmoot:access/callers@0.1.0", 2),
    ("folkmoot:host/budget@0.1.0", 5),
    ("folkmoot:host/text@0.1.0", 5),
    ("folkmoot:host/capabilities@0.1.0", 5),
    ("folkmoot:host/revocation@0.1.0", 5),
    ("folkmoot:host/clock@0.1.0", 5),
    ("folkmoot:host/outside@0.1.0", 5),
];
/// The maximum length of a plugin's name.
const NAME_BYTES_MAX: usize = 64;

/// Why bytes cannot be installed as a plugin.
#[derive(Debug, thiserror::Error)]
pub enum ExamineError {
    #[error("it has {bytes} bytes, but the limit is {bytes_max}")]
    TooBig { bytes: usize, bytes_max: usize },
    #[error("its content does not match its digest: upload it again")]
    OtherBytes,
    /// Either other data, or damaged WebAssembly.
    #[error("it is not WebAssembly: {reason}")]
    NotWasm {
        /// The defect and its position.
        reason: String,
    },
    #[error("it is a core module, not a component: build it with `folkmoot plugin build`")]
    CoreModule,
    /// It has more parts of one kind than the host supports.
    #[error("it has {count} {what}, but the limit is {count_max}")]
    TooMuch {
        /// The kind of part. Nested ones count too.
        what: &'static str,
        /// The number of parts at which the check stopped.
        count: u32,
        count_max: u32,
    },
    #[error(
        "it imports {import}, but plugins cannot use WASI: build it for wasm32-unknown-unknown, or \
         without the parts that need it"
    )]
    WasiImport { import: String },
    /// It imports an interface that is not in the package, or not available in its world.
    #[error("it imports {import}, which {PACKAGE}@{VERSION} does not provide to a {world}")]
    UnknownImport { import: String, world: World },
    #[error(
        "it exports none of the interfaces guest, planner and detector of {PACKAGE}@{VERSION}: \
         build it for a world of this package"
    )]
    MissingExport,
    #[error("it is both a {one} and a {other}: build a component for each")]
    TwoWorlds { one: World, other: World },
    #[error(transparent)]
    WrongWorld(#[from] WrongWorld),
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// Its function `describe` fails or exceeds the limits.
    #[error("its function describe failed: {0}")]
    Describe(PluginFault),
    #[error("its description is invalid: {reason}")]
    BadDescription { reason: String },
    #[error("it needs the column {column}, which this kernel does not provide to a {world}")]
    MissingColumn {
        /// As `table.column`.
        column: String,
        world: World,
    },
}

impl ExamineError {
    /// Returns whether this machine is at fault and not the component, so that another attempt can
    /// succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Compile(error) if error.is_transient())
    }
}

/// The description of a component, with its world.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub world: World,
    pub name: String,
    pub version: String,
    /// The version of a recipe's layout in the tree; 0 for policies.
    pub state_version: u64,
    /// Empty for policies.
    pub operations: Vec<OperationManifest>,
    /// The columns that a policy requires, and the known ones that it wants, as `table.column`.
    pub needs: Vec<String>,
    /// The description that the cluster stores: the component's own, with the fields `world`,
    /// `needs_feature_level` and `checks_configuration` set by the host.
    pub json: String,
    /// Why servers do not check its configurations, although it asks for that. This refuses no component,
    /// because sources for earlier releases can have any schema.
    pub unusable_schema: Option<SchemaError>,
}

/// The description of an operation. The JSON can contain more, such as schemas.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct OperationManifest {
    pub name: String,
    #[serde(default)]
    pub summary: String,
}

/// The part of a description that all components have.
#[derive(Deserialize)]
struct Description {
    name: String,
    version: String,
}

/// The part that only recipes have.
#[derive(Deserialize)]
struct RecipeDescription {
    state_version: u64,
    #[serde(default)]
    migrates_back_to: Option<u64>,
    operations: Vec<OperationManifest>,
}

/// The part that only policies have.
#[derive(Deserialize)]
struct PolicyDescription {
    #[serde(default)]
    needs: Vec<String>,
    /// A policy of an earlier release can have a field of its own with this name.
    #[serde(default)]
    wants: serde_json::Value,
}

impl Manifest {
    /// Parses the description of a component, and checks that the kernel provides the columns that
    /// it requires.
    pub fn parse(world: World, json: &str) -> Result<Self, ExamineError> {
        Self::for_component(world, None, json, || None)
    }

    /// Does the same as [`Manifest::parse`], for a component whose imports can need a feature level.
    /// `compile_schema` returns none for a component without a [mark](crate::schemas::mark).
    pub(crate) fn for_component(
        world: World,
        level: Option<u32>,
        json: &str,
        compile_schema: impl FnOnce() -> Option<Result<(), SchemaError>>,
    ) -> Result<Self, ExamineError> {
        if json.len() > DESCRIPTION_BYTES_MAX {
            return Err(bad_description(format_args!(
                "it is longer than {DESCRIPTION_BYTES_MAX} bytes"
            )));
        }
        let mut fields: serde_json::Map<String, serde_json::Value> = read(json)?;
        // Replaces a field `world` from the component.
        fields.insert("world".to_owned(), world.name().into());
        match level {
            Some(level) => fields.insert(NEEDS_FEATURE_LEVEL.to_owned(), level.into()),
            None => fields.remove(NEEDS_FEATURE_LEVEL),
        };
        let schema = fields.get("configuration").filter(|it| !it.is_null());
        let compiled = schema.and_then(|_| compile_schema());
        match compiled {
            Some(Ok(())) => fields.insert(CHECKS_CONFIGURATION.to_owned(), true.into()),
            _ => fields.remove(CHECKS_CONFIGURATION),
        };
        let json = serde_json::Value::Object(fields).to_string();
        let Description { name, version } = read(&json)?;
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(bad_description("the name must have 1 to 64 bytes"));
        }
        let mut manifest = Self {
            world,
            name,
            version,
            state_version: 0,
            operations: Vec::new(),
            needs: Vec::new(),
            json,
            unusable_schema: compiled.and_then(Result::err),
        };
        if let Some(policy) = world.policy() {
            let PolicyDescription { needs, wants } = read(&manifest.json)?;
            let wants = wants.as_array().into_iter().flatten();
            let known = wants.filter_map(|it| it.as_str().filter(|name| policy.has_column(name)));
            manifest.needs = needs;
            manifest.needs.extend(known.map(str::to_owned));
            let missing = manifest.needs.iter().find(|need| !policy.has_column(need));
            if let Some(column) = missing.cloned() {
                return Err(ExamineError::MissingColumn { column, world });
            }
        } else {
            let recipe: RecipeDescription = read(&manifest.json)?;
            let back = recipe.migrates_back_to;
            if back.is_some_and(|back| back >= recipe.state_version) {
                let reason = "migrates_back_to must be an earlier version than state_version";
                return Err(bad_description(reason));
            }
            manifest.state_version = recipe.state_version;
            manifest.operations = recipe.operations;
        }
        Ok(manifest)
    }
}

fn read<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, ExamineError> {
    serde_json::from_str(json).map_err(bad_description)
}

fn bad_description(reason: impl fmt::Display) -> ExamineError {
    ExamineError::BadDescription {
        reason: reason.to_string(),
    }
}

/// Checks the size, parts, imports and exports of a component without compiling it, and returns its
/// world. Other exports are allowed, because the host does not call them.
pub fn gate(bytes: &[u8], bytes_max: usize) -> Result<World, ExamineError> {
    if bytes.len() > bytes_max {
        return Err(ExamineError::TooBig {
            bytes: bytes.len(),
            bytes_max,
        });
    }
    let mut contents = Contents::default();
    let outside = outside(bytes, |payload| contents.add(payload))?;
    for import in &outside.imports {
        if import.starts_with("wasi:") || import.starts_with("wasi_") {
            return Err(ExamineError::WasiImport {
                import: (*import).to_owned(),
            });
        }
    }
    let world = outside.world()?;
    let unknown = outside.imports.iter().find(|import| {
        let known = |interface: &&str| names_interface(import, interface);
        let is_later = world == World::Recipe && level_of_import(import).is_some();
        !is_later && !world.imports().iter().any(known)
    });
    match unknown {
        None => Ok(world),
        Some(import) => Err(ExamineError::UnknownImport {
            import: (*import).to_owned(),
            world,
        }),
    }
}

/// Returns the world of a component, judging only by its exports.
pub(crate) fn world_of(bytes: &[u8]) -> Result<World, ExamineError> {
    outside(bytes, |_| Ok(()))?.world()
}

/// Returns the feature level that the imports of a component need, unless the first is enough.
pub(crate) fn level_of(bytes: &[u8]) -> Result<Option<u32>, ExamineError> {
    let imports = outside(bytes, |_| Ok(()))?.imports;
    Ok(imports.into_iter().filter_map(level_of_import).max())
}

/// Returns the feature level of an interface that a later package adds.
fn level_of_import(import: &str) -> Option<u32> {
    let mut interfaces = LATER_INTERFACES.into_iter();
    interfaces.find_map(|(name, level)| (name == import).then_some(level))
}

/// Returns the names of the interfaces that a component imports.
pub fn imports(bytes: &[u8]) -> Result<Vec<&str>, ExamineError> {
    Ok(outside(bytes, |_| Ok(()))?.imports)
}

/// The imports and exports of the outermost component.
#[derive(Default)]
struct Outside<'a> {
    imports: Vec<&'a str>,
    exports: Vec<&'a str>,
}

impl Outside<'_> {
    fn world(&self) -> Result<World, ExamineError> {
        let mut worlds = World::ALL.into_iter().filter(|world| {
            let exports = &mut self.exports.iter();
            exports.any(|export| names_interface(export, world.export()))
        });
        match (worlds.next(), worlds.next()) {
            (None, _) => Err(ExamineError::MissingExport),
            (Some(world), None) => Ok(world),
            (Some(one), Some(other)) => Err(ExamineError::TwoWorlds { one, other }),
        }
    }
}

/// Reads the imports and exports. `check` receives every part, including nested ones.
fn outside<'a>(
    bytes: &'a [u8],
    mut check: impl FnMut(&Payload<'a>) -> Result<(), ExamineError>,
) -> Result<Outside<'a>, ExamineError> {
    let (mut outside, mut depth) = (Outside::default(), 0_u32);
    for payload in Parser::new(0).parse_all(bytes) {
        let payload = payload.map_err(not_wasm)?;
        check(&payload)?;
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            _ => {}
        }
        match payload {
            // Nested components import from the enclosing one, and export to it.
            _ if depth > 1 => {}
            Payload::Version {
                encoding: Encoding::Module,
                ..
            } => return Err(ExamineError::CoreModule),
            Payload::ComponentImportSection(imports) => {
                for import in imports {
                    outside.imports.push(import.map_err(not_wasm)?.name.name);
                }
            }
            Payload::ComponentExportSection(exports) => {
                for export in exports {
                    outside.exports.push(export.map_err(not_wasm)?.name.name);
                }
            }
            _ => {}
        }
    }
    Ok(outside)
}

/// Returns whether a name is that of an interface of the package, in the supported version.
fn names_interface(name: &str, interface: &str) -> bool {
    let name = name.strip_prefix(PACKAGE);
    name.and_then(|name| name.strip_prefix('/'))
        .and_then(|name| name.strip_prefix(interface))
        .and_then(|version| version.strip_prefix('@'))
        == Some(VERSION)
}

pub(crate) fn not_wasm(error: wasmparser::BinaryReaderError) -> ExamineError {
    ExamineError::NotWasm {
        reason: error.to_string(),
    }
}
