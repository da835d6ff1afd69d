//! Runs the recipes that were compiled for the first release
//! (`docs/internals/design-interfaces.md`).
//!
//! A case of `tree-error` had another name there, and wasmtime compares the names of cases. So
//! these components get a linker of their own, which has the same functions with the former type.

use folkmoot_core::plugin::{CallResult, GuestCall};
use serde_json::{Map, Value};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower};

use crate::generated::folkmoot::plugin::timers;
use crate::generated::folkmoot::plugin::tree::{self, TreeError};
use crate::state::CallState;

/// `tree-error` as the first release defined it.
#[derive(ComponentType, Lower)]
#[component(variant)]
enum FormerTreeError {
    #[component(name = "bad-path")]
    BadPath,
    #[component(name = "no-node")]
    NoNode,
    #[component(name = "node-exists")]
    NodeExists,
    #[component(name = "no-parent")]
    NoParent,
    #[component(name = "not-empty")]
    NotEmpty,
    #[component(name = "bad-version")]
    BadVersion(u64),
    #[component(name = "ephemeral-parent")]
    EphemeralParent,
    #[component(name = "owner-not-open")]
    OwnerNotOpen,
    #[component(name = "too-large")]
    TooLarge(String),
    #[component(name = "other")]
    Other(String),
}

impl From<TreeError> for FormerTreeError {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::BadPath => Self::BadPath,
            TreeError::NoNode => Self::NoNode,
            TreeError::NodeExists => Self::NodeExists,
            TreeError::NoParent => Self::NoParent,
            TreeError::NotEmpty => Self::NotEmpty,
            TreeError::BadVersion(actual) => Self::BadVersion(actual),
            TreeError::EphemeralParent => Self::EphemeralParent,
            TreeError::OwnerSessionClosed => Self::OwnerNotOpen,
            TreeError::TooLarge(what) => Self::TooLarge(what),
            TreeError::Other(reason) => Self::Other(reason),
        }
    }
}

/// Replaces the functions that return `tree-error` in a linker that has all imports of recipes.
pub(crate) fn replace_imports(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    macro_rules! forward {
        ($of:ident: $($name:literal = $function:ident($($argument:ident: $type:ty),+);)+) => {
            let name = concat!("folkmoot:plugin/", stringify!($of), "@0.1.0");
            let mut instance = linker.instance(name)?;
            $(instance.func_wrap(
                $name,
                |mut store: StoreContextMut<'_, CallState>, ($($argument,)+): ($($type,)+)| {
                    let answer = $of::Host::$function(store.data_mut(), $($argument),+)?;
                    Ok((answer.map_err(FormerTreeError::from),))
                },
            )?;)+
        };
    }
    linker.allow_shadowing(true);
    forward! { tree:
        "get" = get(path: String);
        "stat-of" = stat_of(path: String);
        "create" = create(path: String, data: Vec<u8>);
        "create-sequential" = create_sequential(path: String, data: Vec<u8>);
        "create-ephemeral" = create_ephemeral(path: String, data: Vec<u8>, owner: u64);
        "create-ephemeral-sequential" =
            create_ephemeral_sequential(path: String, data: Vec<u8>, owner: u64);
        "set" = set(path: String, data: Vec<u8>, expected: Option<u64>);
        "delete" = delete(path: String, expected: Option<u64>);
        "children" = children(path: String, after: Option<String>, limit: u32);
    }
    forward! { timers:
        "set" = set(name: String, due: u64, payload: Vec<u8>);
    }
    Ok(())
}

/// Returns the call with the arguments that the first release's lock takes, if they differ. That
/// lock is always exclusive, and is released by its name in place of its guard.
pub(crate) fn former_call(call: &GuestCall) -> Option<GuestCall> {
    let GuestCall::Invoke { operation, payload } = call else {
        return None;
    };
    let read = || serde_json::from_slice::<Map<String, Value>>(payload).ok();
    let arguments = match operation.as_str() {
        "acquire" => {
            let mut arguments = read()?;
            arguments
                .remove("shared")
                .filter(|shared| shared == false)?;
            arguments
        }
        "release" => {
            let mut arguments = read()?;
            let guard = arguments.remove("guard")?;
            let name = guard.as_str()?.strip_prefix("holders/")?;
            arguments.insert("name".to_owned(), name.into());
            arguments
        }
        _ => return None,
    };
    Some(GuestCall::Invoke {
        operation: operation.clone(),
        payload: Value::Object(arguments).to_string().into_bytes(),
    })
}

/// Returns whether a recipe has rejected a call because of the form of its arguments.
pub(crate) fn has_bad_arguments(result: &CallResult) -> bool {
    matches!(result, Ok(Err(rejection)) if rejection.code == "bad-arguments")
}
