//! The components of this repository, and the host that runs them.

pub(crate) mod host;

use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;

use folkmoot_host::Sandbox;
use wasmparser::{Parser, Payload};

/// The sandbox of this test process.
pub(crate) fn sandbox() -> Sandbox {
    static SANDBOX: OnceLock<Sandbox> = OnceLock::new();
    SANDBOX
        .get_or_init(|| Sandbox::new().expect("a sandbox"))
        .clone()
}

/// Returns the component of a guest, which is built on demand.
pub(crate) fn component(name: &str) -> Vec<u8> {
    static FOLDER: OnceLock<std::path::PathBuf> = OnceLock::new();
    let folder: &Path = FOLDER.get_or_init(|| xtask::build_guests(|_| true).expect("the guests"));
    let file = format!("{name}.wasm");
    let mut places = ["", "policies", "examples", "for-tests"].into_iter();
    let found = places.find_map(|place| std::fs::read(folder.join(place).join(&file)).ok());
    found.expect("a component")
}

/// Returns a component whose sections are well formed, and whose code is not. Damage at a fixed
/// offset would hit another part in each build, because guests contain the paths of their sources.
pub(crate) fn component_with_invalid_code() -> Vec<u8> {
    let mut bytes = component("counter");
    let bodies = Parser::new(0).parse_all(&bytes).filter_map(|payload| {
        match payload.expect("a valid component") {
            Payload::CodeSectionEntry(body) => Some(body.range()),
            _ => None,
        }
    });
    let longest = bodies.max_by_key(Range::len).expect("a function");
    let second_half = longest.start + longest.len() / 2..longest.end;
    bytes.get_mut(second_half).expect("the body").fill(0xff);
    bytes
}
