//! A component takes no time, memory or disk beyond what its team is charged for.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use folkmoot_core::policy::{PolicyCall, PolicyWorld};
use folkmoot_host::{Compiler, Completion, Components, Policies, PolicyLimits};
use folkmoot_proto::{Digest, Ticket};
use wasm_encoder::{ConstExpr, DataSection, MemorySection, MemoryType, Module};
use wasmparser::{Parser, Payload};

use crate::components::{compiler, in_directory, next, serve};
use crate::examine::{exporting, modules};
use crate::support::{component, sandbox};

/// Returns a component that compiles at once, and is no plugin.
fn hollow() -> (Digest, Vec<u8>) {
    let bytes = exporting("folkmoot:plugin/guest@0.1.0");
    (Digest::sha256(&bytes), bytes)
}

#[track_caller]
fn wait_for_files(directory: &Path, count: usize) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while fs::read_dir(directory).unwrap().count() != count {
        assert!(Instant::now() < deadline, "expected {count} files");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn r55_an_abandoned_compilation_ends_and_leaves_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let endless = compiler("/bin/sh", &["-c", "echo >$2; exec sleep 600", "compiler"]);
    let (service, done) = serve(Arc::new(in_directory(endless, directory.path())));
    let (digest, bytes) = hollow();
    service.submit_examine(digest, Ticket(1), bytes.into(), false);
    wait_for_files(directory.path(), 2);
    service.submit_forget(digest);
    wait_for_files(directory.path(), 0);
    service.submit_examine(Digest::sha256(b"x"), Ticket(2), "x".into(), false);
    assert!(matches!(
        next(&done),
        Completion::Examined {
            ticket: Ticket(2),
            ..
        }
    ));
}

#[test]
fn a_sweep_keeps_only_the_code_of_installed_components() {
    let directory = tempfile::tempdir().unwrap();
    let open = || in_directory(Compiler::Here, directory.path());
    let (digest, bytes) = hollow();
    open().prepare(digest, &bytes, &|| false).unwrap();
    // The highest digest is swept last.
    let orphan = directory
        .path()
        .join(format!("{}-0.cwasm", Digest([0xff; 32])));
    fs::write(&orphan, "").unwrap();
    let (mut service, done) = serve(Arc::new(open()));
    service.submit_compile(digest, bytes.into());
    next(&done);
    service.sweep();
    wait_for_files(directory.path(), 2);
    assert!(!orphan.exists());
}

/// The compiler stores an image of the memory between the first data segment and the last.
#[test]
fn r55_a_small_component_cannot_have_large_code() {
    let (service, done) = serve(Arc::new(Components::in_memory(sandbox())));
    let refusal = |distance, limits_code| {
        let (mut memories, mut data) = (MemorySection::new(), DataSection::new());
        memories.memory(MemoryType {
            minimum: 32,
            maximum: None,
            memory64: false,
            shared: false,
            page_size_log2: None,
        });
        for offset in [0, distance] {
            data.active(0, &ConstExpr::i32_const(offset), [1]);
        }
        let mut module = Module::new();
        module.section(&memories).section(&data);
        let bytes = modules(1, &module, 1);
        service.submit_examine(Digest::sha256(&bytes), Ticket(1), bytes.into(), limits_code);
        let Completion::Examined { result, .. } = next(&done) else {
            panic!("expected an examination");
        };
        result.unwrap_err().to_string()
    };
    assert!(!refusal(800_000, true).contains("machine code"));
    assert!(refusal(1_100_000, true).contains("machine code"));
    assert!(!refusal(1_100_000, false).contains("machine code"));
}

/// Returns a failure detector in which no function returns.
fn endless_detector() -> Vec<u8> {
    // No locals, `loop br 0 end`, `unreachable`.
    const LOOP: [u8; 7] = [0, 0x03, 0x40, 0x0c, 0, 0x0b, 0];
    let original = component("fixed-timeout");
    let mut bytes = original.clone();
    for payload in Parser::new(0).parse_all(&original) {
        if let Ok(Payload::CodeSectionEntry(body)) = payload
            && let body = crate::support::indices(body.range())
            && body.len() > LOOP.len()
        {
            let code = &mut bytes[body.start..body.end - 1];
            code.fill(0);
            code[..LOOP.len()].copy_from_slice(&LOOP);
        }
    }
    bytes
}

#[test]
fn r55_the_detector_of_a_team_is_stopped_before_the_usual_limit() {
    let (bytes, components) = (endless_detector(), Components::in_memory(sandbox()));
    let digest = Digest::sha256(&bytes);
    components.prepare(digest, &bytes, &|| false).unwrap();
    let limits = PolicyLimits {
        millis: 30_000,
        ..PolicyLimits::default()
    };
    let began = Instant::now();
    let answer = Policies::new(Arc::new(components), limits, Arc::default()).ask(PolicyCall {
        world: PolicyWorld::FailureDetector,
        digest,
        configuration: Vec::new(),
        tables: None,
        for_operator: false,
        delays_others: true,
        team: Some("shop".into()),
    });
    assert!(answer.unwrap_err().to_string().contains("(timeout)"));
    assert!(began.elapsed() < Duration::from_millis(limits.millis));
}
