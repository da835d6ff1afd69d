//! Machine code that the processes of this repository's tests share. Hundreds of servers would
//! otherwise compile the same few plugins. Only a debug build has this cache.

use std::fs::{self, DirBuilder, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use folkmoot_proto::Digest;
use wasmtime::Engine;

use super::{CompileError, refused, write};

/// The variable that names the directory. The clients' test servers drop those that begin with
/// `FOLKMOOT_`.
const VARIABLE: &str = "TEST_FOLKMOOT_CODE_CACHE";

pub(super) fn directory() -> Option<PathBuf> {
    let named = std::env::var_os(VARIABLE).filter(|_| cfg!(debug_assertions));
    named.map(PathBuf::from)
}

/// Returns the code of a component. The first process compiles it, and the others wait for that.
pub(super) fn code(
    directory: &Path,
    engine: &Engine,
    component: &[u8],
) -> Result<Vec<u8>, CompileError> {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    let digest = Digest::sha256(component);
    let file = directory.join(format!("{digest}-{:016x}.cwasm", hasher.finish()));
    let fresh = file.with_extension("new");
    let lock = lock(directory, digest);
    if lock.is_ok()
        && let Ok(code) = fs::read(&file)
    {
        return Ok(code);
    }
    let code = engine.precompile_component(component).map_err(refused)?;
    // A cache that this user cannot write only costs time.
    if lock.is_ok() && write(&fresh, &code).is_ok() {
        let _ = fs::rename(&fresh, &file);
    }
    Ok(code)
}

fn lock(directory: &Path, digest: Digest) -> io::Result<File> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let file = File::create(directory.join(format!("{digest}.lock")))?;
    file.lock().map(|()| file)
}
