//! The compiled components, in memory for the runtimes, and on disk so that a restart does not
//! compile them again.
//!
//! On disk, a component consists of two files. `DIGEST-ENGINE.cwasm` is the machine code as written
//! by wasmtime, and `DIGEST-ENGINE.sum` is the SHA-256 of that file in hexadecimal digits. `DIGEST`
//! is the component's digest. `ENGINE` identifies everything that determines the code: wasmtime's
//! version, the processor, and the configuration of the engine. If the files do not match, the
//! component is compiled again. Other users have no access to the directory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Digest;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::compile::{self, CompileError, Compiler, child_failed, file_failed, refused};
use crate::engine::{Sandbox, compiling_engine};
use crate::examine::{ExamineError, Manifest, gate, level_of, world_of};
use crate::limits::CallLimits;
use crate::policies;
use crate::runtime::Guests;
use crate::schemas::{Bounded, SchemaError, is_marked};
use crate::world::World;

/// The machine code of a team's new component can have this many bytes for each of its own, which are all
/// that quotas count.
const CODE_PER_BYTE: usize = 16;
/// The bytes of machine code that any component can have in addition.
const CODE_BYTES_FREE: usize = 1024 * 1024;

/// The compiled components. The runtimes call them, and the service compiles them.
#[derive(Debug)]
pub struct Components {
    sandbox: Sandbox,
    compiler: Compiler,
    directory: Option<Directory>,
    compiled: Mutex<BTreeMap<Digest, Compiled>>,
    /// The installed components whose compilation has failed at least once.
    failed: Mutex<BTreeSet<Digest>>,
    /// The components that were called before they were ready, until the service has noticed that.
    called: Mutex<BTreeSet<Digest>>,
    /// The compiled schemas of configurations.
    schemas: Mutex<BTreeMap<Digest, Arc<Bounded>>>,
    /// Held while a policy describes itself, for which the pool has one instance.
    describing: Mutex<()>,
    /// See [`Components::within_memory`].
    exhausted: fn() -> Option<&'static str>,
}

/// Code for the engine of the component's world.
#[derive(Clone, Debug)]
struct Compiled {
    world: World,
    component: Component,
    is_interpreter: bool,
}

impl Compiled {
    fn new(world: World, component: Component, bytes: &[u8]) -> Self {
        Self {
            world,
            component,
            is_interpreter: crate::contents::is_interpreter(bytes),
        }
    }
}

/// The error for a directory that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot store compiled components in {directory}: {source}",
    directory = directory.display()
)]
pub struct DirectoryError {
    directory: PathBuf,
    source: io::Error,
}

impl Components {
    /// Compiles with `compiler`, and keeps the code in `directory`, which is created if it does not
    /// exist, and made inaccessible to other users.
    pub fn in_directory(
        sandbox: Sandbox,
        compiler: Compiler,
        directory: &Path,
    ) -> Result<Self, DirectoryError> {
        let directory = Directory::open(&sandbox, directory).map_err(|source| DirectoryError {
            directory: directory.to_path_buf(),
            source,
        })?;
        Ok(Self {
            compiler,
            directory: Some(directory),
            ..Self::in_memory(sandbox)
        })
    }

    /// Compiles in this process, and stores nothing on disk. For simulators and tests.
    #[must_use]
    pub fn in_memory(sandbox: Sandbox) -> Self {
        Self {
            sandbox,
            compiler: Compiler::Here,
            directory: None,
            compiled: Mutex::default(),
            failed: Mutex::default(),
            called: Mutex::default(),
            schemas: Mutex::default(),
            describing: Mutex::default(),
            exhausted: || None,
        }
    }

    /// Ends a child process as soon as `exhausted` names a limit of memory that is nearly reached. The
    /// system may otherwise kill the whole container.
    #[must_use]
    pub fn within_memory(self, exhausted: fn() -> Option<&'static str>) -> Self {
        Self { exhausted, ..self }
    }

    #[must_use]
    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Returns whether a component is ready to be called.
    #[must_use]
    pub fn has(&self, digest: Digest) -> bool {
        self.lock().contains_key(&digest)
    }

    /// Makes a component ready if that needs no compiler. Returns whether it is.
    pub(crate) fn load(&self, digest: Digest, bytes: &[u8]) -> bool {
        if !self.has(digest)
            && let (Some(directory), Ok(world)) = (&self.directory, world_of(bytes))
            && let Some(Ok(component)) =
                (directory.files(world, digest)).load(self.sandbox.engine(world))
        {
            let compiled = Compiled::new(world, component, bytes);
            self.lock().insert(digest, compiled);
        }
        self.has(digest)
    }

    /// Returns whether the first attempt to compile a component has not ended.
    pub(crate) fn is_compiling(&self, digest: Digest) -> bool {
        !self.has(digest) && !self.lock_failed().contains(&digest)
    }

    /// Records that a call has found a component not ready. The service compiles it before the others.
    pub(crate) fn record_early_call(&self, digest: Digest) {
        self.lock_called().insert(digest);
    }

    pub(crate) fn take_early_calls(&self) -> BTreeSet<Digest> {
        std::mem::take(&mut self.lock_called())
    }

    /// Records that an installed component could not be compiled.
    pub(crate) fn record_failure(&self, digest: Digest) {
        self.lock_failed().insert(digest);
    }

    /// Returns the world of a component, if it is ready to be called.
    #[must_use]
    pub fn world(&self, digest: Digest) -> Option<World> {
        self.lock().get(&digest).map(|compiled| compiled.world)
    }

    /// Returns a component of this world, if it is ready to be called.
    pub(crate) fn compiled(&self, world: World, digest: Digest) -> Option<Component> {
        let compiled = self.lock();
        let compiled = compiled.get(&digest).filter(|found| found.world == world);
        compiled.map(|found| found.component.clone())
    }

    /// Returns whether a component is ready, and gets the fuel of an interpreter.
    pub(crate) fn is_interpreter(&self, digest: Digest) -> bool {
        self.lock().get(&digest).is_some_and(|it| it.is_interpreter)
    }

    /// Makes a component ready to be called: takes it from memory or disk, or compiles it. `stop`
    /// is called regularly, and ends the compilation when it returns true.
    pub fn prepare(
        &self,
        digest: Digest,
        bytes: &[u8],
        stop: &dyn Fn() -> bool,
    ) -> Result<(), CompileError> {
        if self.has(digest) {
            return Ok(());
        }
        // The code is stored under the digest. With other bytes, their code would run in place of
        // this component.
        let actual = Digest::sha256(bytes);
        assert_eq!(actual, digest, "the digest must be that of the bytes");
        let world = world_of(bytes).map_err(refused)?;
        let component = match &self.directory {
            Some(directory) => self.prepare_in(directory, (world, digest), bytes, stop)?,
            None => Component::new(self.sandbox.engine(world), bytes).map_err(refused)?,
        };
        let compiled = Compiled::new(world, component, bytes);
        self.lock().insert(digest, compiled);
        Ok(())
    }

    /// Checks whether `bytes` can be a plugin: examines the component, compiles it, checks its
    /// types, and calls its function `describe`, without a transaction. Needs a stack of
    /// [`crate::STACK_BYTES_MIN`].
    pub fn examine(
        &self,
        digest: Digest,
        bytes: &[u8],
        bytes_max: usize,
        stop: &dyn Fn() -> bool,
    ) -> Result<Manifest, ExamineError> {
        self.examine_within(digest, bytes, (bytes_max, false), stop)
    }

    /// Does the same, and can limit the machine code too. See [`CODE_PER_BYTE`].
    pub(crate) fn examine_within(
        &self,
        digest: Digest,
        bytes: &[u8],
        (bytes_max, limits_code): (usize, bool),
        stop: &dyn Fn() -> bool,
    ) -> Result<Manifest, ExamineError> {
        let world = gate(bytes, bytes_max)?;
        if Digest::sha256(bytes) != digest {
            return Err(ExamineError::OtherBytes);
        }
        self.prepare(digest, bytes, stop)?;
        let Some(component) = self.compiled(world, digest) else {
            unreachable!("a component is compiled for the world that its bytes determine");
        };
        if limits_code {
            check_code_size(&component, bytes.len())?;
        }
        let _ticks = self.sandbox.tick_during_call();
        let description = match world.policy() {
            None => {
                let mut guests = Guests::new(self.sandbox.clone(), CallLimits::for_examination());
                guests.link(&component)?;
                let instance = guests.instantiate(digest, &component, self.is_interpreter(digest));
                let described = instance.and_then(|mut instance| instance.describe());
                described.map_err(ExamineError::Describe)?
            }
            Some(world) => {
                let _alone = self.describing.lock();
                policies::describe(&self.sandbox, world, &component)?
            }
        };
        let compile = || self.schema(digest, &description).map(drop);
        Manifest::for_component(world, level_of(bytes)?, &description, || {
            is_marked(bytes).then(compile)
        })
    }

    /// Returns the schema of a component's configuration. A server that has not examined the component
    /// compiles it at its first use.
    pub(crate) fn schema(
        &self,
        digest: Digest,
        description: &str,
    ) -> Result<Arc<Bounded>, SchemaError> {
        if let Some(schema) = self.lock_schemas().get(&digest) {
            return Ok(Arc::clone(schema));
        }
        let schema = Arc::new(Bounded::new(description)?);
        self.lock_schemas().insert(digest, Arc::clone(&schema));
        Ok(schema)
    }

    /// Removes a component from memory and disk.
    pub fn forget(&self, digest: Digest) {
        self.lock().remove(&digest);
        self.lock_failed().remove(&digest);
        self.lock_schemas().remove(&digest);
        for (_, file) in self.stored().filter(|(other, _)| *other == digest) {
            if let Err(error) = fs::remove_file(&file) {
                tracing::warn!("{} cannot be removed: {error}", file.display());
            }
        }
    }

    /// Returns the files on disk with their components, also unfinished ones and those of other engines.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (Digest, PathBuf)> {
        let listing = self
            .directory
            .as_ref()
            .and_then(|it| fs::read_dir(&it.path).ok());
        listing.into_iter().flatten().filter_map(|entry| {
            let file = entry.ok()?.path();
            let (digest, _) = file.file_name()?.to_str()?.split_once('-')?;
            Some((digest.parse().ok()?, file))
        })
    }

    fn prepare_in(
        &self,
        directory: &Directory,
        (world, digest): (World, Digest),
        bytes: &[u8],
        stop: &dyn Fn() -> bool,
    ) -> Result<Component, CompileError> {
        let files = directory.files(world, digest);
        let loaded = files.load(self.sandbox.engine(world));
        if let Some(Ok(component)) = loaded {
            return Ok(component);
        }
        let reached = Cell::new(None);
        let stop = || {
            reached.set((self.exhausted)());
            reached.get().is_some() || stop()
        };
        let compiled = files.compile(&self.compiler, bytes, &stop);
        compiled.map_err(|error| match reached.get() {
            Some(limit) => child_failed(format!("it does not fit within {limit}")),
            None => error,
        })?;
        match files.load(self.sandbox.engine(world)) {
            Some(Ok(component)) => Ok(component),
            // An engine without a pool accepts the code: the component needs more than the pool
            // grants an instance.
            Some(Err(error)) if files.are_code(world) => Err(refused(error)),
            Some(Err(error)) => Err(child_failed(format!(
                "this process cannot load its output: {error:#}"
            ))),
            None => Err(child_failed("its output cannot be read")),
        }
    }

    fn lock_schemas(&self) -> MutexGuard<'_, BTreeMap<Digest, Arc<Bounded>>> {
        self.schemas.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_called(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.called.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_failed(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, Compiled>> {
        // The map contains only finished components, so that it is valid even if a thread panicked
        // while it held the lock.
        self.compiled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn check_code_size(component: &Component, source_bytes: usize) -> Result<(), CompileError> {
    let image = component.image_range();
    let bytes = image.end.addr() - image.start.addr();
    let most = CODE_BYTES_FREE + CODE_PER_BYTE * source_bytes;
    if bytes > most {
        return Err(refused(format!(
            "its machine code and initial memory take {bytes} bytes, and the limit for its size is \
             {most}: keep its data segments close together, or let an administrator install it"
        )));
    }
    Ok(())
}

/// The directory of compiled components.
#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// Identifies the engine of recipes; the next field, that of policies.
    recipes: u64,
    policies: u64,
}

impl Directory {
    fn open(sandbox: &Sandbox, path: &Path) -> io::Result<Self> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)?;
        // The directory may have existed already. Anyone who can write to it can make this process
        // run their code.
        fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
        let name = |world| {
            let mut hasher = DefaultHasher::new();
            let compatibility = sandbox.engine(world).precompile_compatibility_hash();
            compatibility.hash(&mut hasher);
            hasher.finish()
        };
        Ok(Self {
            path: path.to_path_buf(),
            recipes: name(World::Recipe),
            policies: name(World::Rebalancer),
        })
    }

    fn files(&self, world: World, digest: Digest) -> Files {
        let engine = match world {
            World::Recipe => self.recipes,
            World::Rebalancer | World::FailureDetector => self.policies,
        };
        Files {
            stem: self.path.join(format!("{digest}-{engine:016x}")),
            digest,
        }
    }
}

/// The files of one compiled component.
#[derive(Debug)]
struct Files {
    /// The path of the files, without their extension.
    stem: PathBuf,
    digest: Digest,
}

impl Files {
    fn file(&self, extension: &str) -> PathBuf {
        self.stem.with_extension(extension)
    }

    /// Loads the component. Returns `None` if the files are missing or damaged, and an error if
    /// `engine` does not accept the code.
    fn load(&self, engine: &Engine) -> Option<wasmtime::Result<Component>> {
        let (code, digest) = (self.file("cwasm"), self.digest);
        let sum = fs::read_to_string(self.file("sum")).ok()?;
        // A mapping of the file would keep it open, and cannot be executed on a `noexec` disk.
        let code = fs::read(code).ok()?;
        if sum.trim_end() != Digest::sha256(&code).to_string() {
            tracing::warn!(%digest, "the code of a component is damaged: compiling it again");
            return None;
        }
        #[expect(
            unsafe_code,
            reason = "the file is code that this user's process wrote for this very engine, in a \
                      directory that no other user can write to, and its checksum matches"
        )]
        let loaded = unsafe { Component::deserialize(engine, &code) };
        if let Err(error) = &loaded {
            tracing::warn!(%digest, "the code of a component cannot be loaded: {error:#}");
        }
        Some(loaded)
    }

    /// Returns whether the files contain code for this version and machine.
    fn are_code(&self, world: World) -> bool {
        compiling_engine(world).is_ok_and(|engine| matches!(self.load(&engine), Some(Ok(_))))
    }

    /// Writes the code and then its checksum, so that the files do not match after an interruption.
    fn compile(
        &self,
        compiler: &Compiler,
        bytes: &[u8],
        stop: &dyn Fn() -> bool,
    ) -> Result<(), CompileError> {
        let (code, sum) = (self.file("cwasm"), self.file("sum"));
        let fresh = self.file("cwasm.new");
        match compiler {
            Compiler::Here => compile::write(&fresh, &compile::compile(bytes)?)?,
            Compiler::Child { program, arguments } => {
                let input = self.file("wasm");
                compile::write(&input, bytes)?;
                let done = compile::compile_in_child(program, arguments, &input, &fresh, stop);
                // If this fails, the next compilation overwrites the file.
                let _ = fs::remove_file(&input);
                done?;
            }
        }
        let written = compile::read(&fresh)?;
        fs::rename(&fresh, &code).map_err(|error| file_failed("writing", &code, error))?;
        compile::write(&sum, Digest::sha256(&written).to_string().as_bytes())
    }
}
