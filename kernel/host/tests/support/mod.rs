//! The components of this repository, and the host that runs them.

pub(crate) mod host;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use folkmoot_host::{Compiler, Components, Sandbox};
use tempfile::TempDir;
use wasmparser::{Parser, Payload};

/// Returns the sandbox of this test. Under `cargo test`, many tests together would exhaust the pools
/// of a shared one.
pub(crate) fn sandbox() -> Sandbox {
    thread_local!(static SANDBOX: Sandbox = Sandbox::new().expect("a sandbox"));
    SANDBOX.with(Sandbox::clone)
}

/// Returns the components of this test. They are on disk, because only those use the machine code
/// that all tests share.
pub(crate) fn components() -> Arc<Components> {
    fn create() -> (Arc<Components>, TempDir) {
        let directory = tempfile::tempdir().expect("a directory");
        let components = Components::in_directory(sandbox(), Compiler::Here, directory.path());
        (Arc::new(components.expect("a directory")), directory)
    }
    thread_local!(static COMPONENTS: (Arc<Components>, TempDir) = create());
    COMPONENTS.with(|(components, _)| Arc::clone(components))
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

/// Converts the offsets that the parser reports.
pub(crate) fn indices(offsets: Range<u64>) -> Range<usize> {
    let index = |offset| usize::try_from(offset).expect("a small component");
    index(offsets.start)..index(offsets.end)
}

/// Returns a component whose sections are well formed, and whose code is not. Damage at a fixed
/// offset would hit another part in each build, because guests contain the paths of their sources.
pub(crate) fn component_with_invalid_code() -> Vec<u8> {
    let mut bytes = component("counter");
    let bodies = Parser::new(0).parse_all(&bytes).filter_map(|payload| {
        match payload.expect("a valid component") {
            Payload::CodeSectionEntry(body) => Some(indices(body.range())),
            _ => None,
        }
    });
    let longest = bodies.max_by_key(Range::len).expect("a function");
    let second_half = longest.start + longest.len() / 2..longest.end;
    bytes.get_mut(second_half).expect("the body").fill(0xff);
    bytes
}
