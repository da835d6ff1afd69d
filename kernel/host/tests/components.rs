//! Components are compiled in a child process and stored on disk, and compiled again if the files
//! are damaged.

use crate::support;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{component, sandbox};
use bytes::Bytes;
use crossbeam_channel::Receiver;
use folkmoot_core::plugin::PluginRuntime as _;
use folkmoot_host::compile::CompileError;
use folkmoot_host::{
    CallLimits, Compiler, Completion, Components, ExamineError, PluginService, Retries, WasmRuntime,
};
use folkmoot_proto::{Digest, Ticket};

pub(crate) fn compiler(program: &str, arguments: &[&str]) -> Compiler {
    Compiler::Child {
        program: program.into(),
        arguments: arguments.iter().copied().map(OsString::from).collect(),
    }
}

/// The compiler as a server has it, without the machine code that the tests share.
fn child() -> Compiler {
    let program = env!("CARGO_BIN_EXE_folkmoot-compile-component");
    compiler("env", &["-u", "TEST_FOLKMOOT_CODE_CACHE", program])
}

/// A compiler that fails if it is used.
fn no_compiler() -> Compiler {
    compiler("/nowhere/compiler", &[])
}

pub(crate) fn in_directory(compiler: Compiler, directory: &Path) -> Components {
    Components::in_directory(sandbox(), compiler, directory).expect("a directory")
}

fn prepare(components: &Components, bytes: &[u8]) -> Result<(), CompileError> {
    let prepared = components.prepare(Digest::sha256(bytes), bytes, &|| false);
    prepared.map(|_| ())
}

/// Starts a service that retries immediately. Returns it with the receiver of its completions.
pub(crate) fn serve(components: Arc<Components>) -> (PluginService, Receiver<Completion>) {
    let (sender, done) = crossbeam_channel::unbounded();
    let retries = Retries {
        pause: Duration::from_millis(1),
        pause_max: Duration::from_millis(2),
    };
    let service = PluginService::start(components, 1024 * 1024, retries, move |completion| {
        // The receiver exists until the end of the test.
        let _ = sender.send(completion);
    });
    (service.expect("a thread"), done)
}

pub(crate) fn next(done: &Receiver<Completion>) -> Completion {
    done.recv_timeout(Duration::from_secs(60))
        .expect("an answer")
}

fn file_count(directory: &Path) -> usize {
    fs::read_dir(directory).expect("a directory").count()
}

/// Returns the only file in the directory with this extension.
fn file(directory: &Path, extension: &str) -> std::path::PathBuf {
    let files = fs::read_dir(directory).expect("a directory");
    let mut paths = files.map(|file| file.expect("a file").path());
    paths
        .find(|path| path.extension().is_some_and(|found| found == extension))
        .unwrap_or_else(|| panic!("a file .{extension}"))
}

#[test]
fn a_child_process_compiles_and_the_code_is_stored() {
    let directory = tempfile::tempdir().expect("a directory");
    let bytes = component("counter");
    let digest = Digest::sha256(&bytes);
    let components = in_directory(child(), directory.path());
    assert!(!components.has(digest));
    prepare(&components, &bytes).expect("it compiles");
    assert!(components.has(digest));
    // After a restart, nothing is compiled.
    let again = in_directory(no_compiler(), directory.path());
    prepare(&again, &bytes).expect("it is on disk");
    assert!(again.has(digest));
}

#[test]
fn damaged_code_is_compiled_again() {
    let bytes = component("counter");
    type Damage = fn(&mut Vec<u8>);
    let damages: [(&str, Damage); 4] = [
        ("cwasm", |code| {
            let middle = code.len() / 2;
            code[middle] ^= 1;
        }),
        ("cwasm", |code| code.truncate(code.len() / 2)),
        ("sum", |sum| sum.truncate(10)),
        ("sum", |sum| sum[0] ^= 1),
    ];
    for (extension, damage) in damages {
        let directory = tempfile::tempdir().expect("a directory");
        prepare(&in_directory(Compiler::Here, directory.path()), &bytes).expect("it compiles");
        let path = file(directory.path(), extension);
        let mut content = fs::read(&path).expect("a file");
        damage(&mut content);
        fs::write(&path, content).expect("a file");
        let error = prepare(&in_directory(no_compiler(), directory.path()), &bytes);
        assert!(error.is_err(), "a damaged .{extension} was used");
        prepare(&in_directory(Compiler::Here, directory.path()), &bytes).expect("it compiles");
        prepare(&in_directory(no_compiler(), directory.path()), &bytes).expect("it is whole again");
    }
}

#[test]
fn other_users_cannot_access_the_directory() {
    let outer = tempfile::tempdir().expect("a directory");
    let directory = outer.path().join("new");
    let mode = || {
        let metadata = fs::metadata(&directory).expect("a directory");
        metadata.permissions().mode() & 0o777
    };
    in_directory(Compiler::Here, &directory);
    assert_eq!(mode(), 0o700);
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).expect("mine");
    in_directory(Compiler::Here, &directory);
    assert_eq!(mode(), 0o700);
}

#[test]
fn a_removed_component_is_deleted_from_memory_and_disk() {
    let directory = tempfile::tempdir().expect("a directory");
    let bytes = component("counter");
    let components = in_directory(Compiler::Here, directory.path());
    prepare(&components, &bytes).expect("it compiles");
    components.forget(Digest::sha256(&bytes));
    assert!(!components.has(Digest::sha256(&bytes)));
    assert_eq!(file_count(directory.path()), 0);
}

#[test]
fn a_component_that_does_not_compile_is_refused_with_the_reason() {
    let directory = tempfile::tempdir().expect("a directory");
    let error = prepare(
        &in_directory(child(), directory.path()),
        b"\0asm\x0d\0\x01\0\xff",
    )
    .expect_err("no component");
    assert!(
        matches!(&error, CompileError::Refused { reason } if !reason.is_empty()),
        "{error}"
    );
    assert_eq!(file_count(directory.path()), 0, "nothing is left over");
}

#[test]
fn failures_of_the_child_process_are_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let bytes = component("counter");
    for (program, arguments) in [
        ("/nowhere/compiler", &[][..]),
        ("/bin/sh", &["-c", "echo out of luck >&2; exit 7"]),
        ("/bin/sh", &["-c", "kill -9 $$"]),
        // It reports success without writing anything.
        ("/bin/true", &[]),
    ] {
        let components = in_directory(compiler(program, arguments), directory.path());
        let error = prepare(&components, &bytes).expect_err(program);
        assert!(
            matches!(
                error,
                CompileError::Child { .. } | CompileError::File { .. }
            ),
            "{error}"
        );
    }
}

#[test]
fn a_compilation_is_stopped() {
    let directory = tempfile::tempdir().expect("a directory");
    let compiler = compiler("/bin/sh", &["-c", "exec sleep 60"]);
    let components = in_directory(compiler, directory.path());
    let bytes = component("counter");
    let error = components
        .prepare(Digest::sha256(&bytes), &bytes, &|| true)
        .expect_err("stopped");
    assert!(matches!(error, CompileError::Stopped { .. }), "{error}");
}

#[test]
fn the_service_completes_jobs_in_order() {
    let components = Arc::new(Components::in_memory(sandbox()));
    let (service, done) = serve(Arc::clone(&components));
    let counter = Bytes::from(component("counter"));
    let lock = Bytes::from(component("lock"));
    let (counter_digest, lock_digest) = (Digest::sha256(&counter), Digest::sha256(&lock));
    service.submit_examine(counter_digest, Ticket(7), counter, false);
    service.submit_compile(lock_digest, lock);
    service.submit_examine(
        Digest::sha256(b"x"),
        Ticket(7),
        Bytes::from_static(b"x"),
        false,
    );
    match next(&done) {
        Completion::Examined {
            digest,
            ticket,
            result,
        } => {
            assert_eq!((digest, ticket), (counter_digest, Ticket(7)));
            let manifest = result.expect("a plugin");
            assert_eq!(manifest.name, "counter");
            assert!(manifest.json.starts_with('{'));
        }
        other => panic!("the examination comes first, not {other:?}"),
    }
    match next(&done) {
        Completion::Compiled { digest, result } => {
            assert_eq!(digest, lock_digest);
            result.expect("it compiles");
        }
        other => panic!("the compilation comes second, not {other:?}"),
    }
    assert!(matches!(
        next(&done),
        Completion::Examined { result: Err(_), .. }
    ));
    assert!(components.has(counter_digest));
    assert!(components.has(lock_digest));
    service.submit_forget(lock_digest);
    drop(service);
}

/// Returns a compiler that is killed the first `failures` times. The starts are counted in a file.
fn killed_at_first(failures: u32, starts: &Path) -> Compiler {
    let real = env!("CARGO_BIN_EXE_folkmoot-compile-component");
    let starts = starts.display();
    let script = format!(
        "echo >> {starts}; [ $(wc -l < {starts}) -gt {failures} ] || kill -9 $$; \
         exec {real} \"$@\""
    );
    compiler("/bin/sh", &["-c", &script, "compiler"])
}

fn starts(file: &Path) -> usize {
    fs::read_to_string(file).expect("a file").lines().count()
}

#[test]
fn jobs_are_retried_if_the_machine_is_at_fault() {
    let directory = tempfile::tempdir().expect("a directory");
    let count = directory.path().join("starts");
    let counter = Bytes::from(component("counter"));
    let lock = Bytes::from(component("lock"));
    let (counter_digest, lock_digest) = (Digest::sha256(&counter), Digest::sha256(&lock));
    let compiler = killed_at_first(3, &count);
    let components = Arc::new(in_directory(compiler, &directory.path().join("compiled")));
    let (service, done) = serve(Arc::clone(&components));
    service.submit_compile(lock_digest, lock);
    service.submit_examine(counter_digest, Ticket(7), counter, false);
    for _ in 0..2 {
        match next(&done) {
            Completion::Compiled { digest, result } => {
                assert_eq!(digest, lock_digest);
                result.expect("the machine works again");
            }
            Completion::Examined { digest, result, .. } => {
                assert_eq!(digest, counter_digest);
                result.expect("the machine works again");
            }
        }
    }
    assert_eq!(
        starts(&count),
        5,
        "three that were killed, and one for each"
    );
    assert!(components.has(lock_digest));
    drop(service);
}

#[test]
fn an_invalid_component_is_not_retried() {
    let directory = tempfile::tempdir().expect("a directory");
    let count = directory.path().join("starts");
    let damaged = Bytes::from(support::component_with_invalid_code());
    let compiler = killed_at_first(0, &count);
    let components = Arc::new(in_directory(compiler, &directory.path().join("compiled")));
    let (service, done) = serve(components);
    service.submit_compile(Digest::sha256(&damaged), damaged.clone());
    match next(&done) {
        Completion::Compiled { result, .. } => {
            let error = result.expect_err("damaged");
            assert!(!error.is_transient(), "{error}");
        }
        other => panic!("expected a compilation, not {other:?}"),
    }
    service.submit_examine(Digest::sha256(&damaged), Ticket(7), damaged, false);
    match next(&done) {
        Completion::Examined { result, .. } => {
            let error = result.expect_err("damaged");
            assert!(matches!(error, ExamineError::Compile(_)), "{error}");
        }
        other => panic!("expected an examination, not {other:?}"),
    }
    assert_eq!(starts(&count), 2);
    drop(service);
}

#[test]
fn a_compilation_ends_before_the_memory_does() {
    let directory = tempfile::tempdir().expect("a directory");
    let compiler = compiler("/bin/sh", &["-c", "exec sleep 60"]);
    let components = in_directory(compiler, directory.path()).within_memory(|| Some("the limit"));
    let error = prepare(&components, &component("counter")).expect_err("ended");
    assert!(error.is_transient());
    assert!(error.to_string().ends_with("within the limit"), "{error}");
}

#[test]
fn stored_code_waits_for_no_compilation_and_a_small_component_for_no_large_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let [stored, small, endless] = ["counter", "lock", "latch"].map(component);
    prepare(&in_directory(Compiler::Here, directory.path()), &stored).expect("it compiles");
    // A custom section of 2 MiB, with an empty name.
    let large = [&small[..], &[0, 0x80, 0x80, 0x80, 1], &vec![0; 2 << 20]].concat();
    let (real, only) = (
        env!("CARGO_BIN_EXE_folkmoot-compile-component"),
        Digest::sha256(&small),
    );
    let script = format!("case $1 in *{only}*) exec {real} \"$@\";; esac; exec sleep 600");
    let compiler = compiler("/bin/sh", &["-c", &script, "compiler"]);
    let (service, done) = serve(Arc::new(in_directory(compiler, directory.path())));
    for (hanging, other) in [(large, small), (endless, stored)] {
        let digests = [hanging, other].map(|bytes| {
            let digest = Digest::sha256(&bytes);
            service.submit_compile(digest, bytes.into());
            digest
        });
        let Completion::Compiled { digest, result } = next(&done) else {
            panic!("no compilation");
        };
        assert_eq!((digest, result.is_ok()), (digests[1], true));
        assert_eq!(service.loading().last(), Some(&digests[0]));
    }
}

#[test]
fn a_component_for_which_a_call_waits_is_compiled_before_the_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let gate = directory.path().join("gate");
    let started = directory.path().join("started");
    let real = env!("CARGO_BIN_EXE_folkmoot-compile-component");
    let script = format!(
        "touch {}; until [ -e {} ]; do sleep 0.01; done; exec {real} \"$@\"",
        started.display(),
        gate.display()
    );
    let compiler = compiler("/bin/sh", &["-c", &script, "compiler"]);
    let components = Arc::new(in_directory(compiler, &directory.path().join("code")));
    let (service, done) = serve(Arc::clone(&components));
    let submit = |name| {
        let bytes = component(name);
        let digest = Digest::sha256(&bytes);
        service.submit_compile(digest, bytes.into());
        digest
    };
    let running = submit("counter");
    let deadline = Instant::now() + Duration::from_secs(60);
    while !started.exists() {
        assert!(Instant::now() < deadline, "the compiler starts");
        std::thread::sleep(Duration::from_millis(1));
    }
    let [_mounted, called] = ["latch", "lock"].map(submit);
    let runtime = WasmRuntime::new(components, CallLimits::default());
    assert!(runtime.is_compiling(called));

    fs::write(gate, "").expect("a file");
    for expected in [running, called] {
        let Completion::Compiled { digest, result } = next(&done) else {
            panic!("no compilation");
        };
        assert_eq!((digest, result.is_ok()), (expected, true));
    }
}
