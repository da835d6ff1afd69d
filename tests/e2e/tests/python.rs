//! Runs the tests of the Python client, with the native module that cargo has built.

use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use folkmoot_e2e::{Process, program};
use folkmoot_test_needs::{Need, available};

#[test]
fn the_tests_of_the_python_client_pass() {
    if !available(Need::Pytest) {
        return;
    }
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../client/python");
    let directory = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(source.join("python/folkmoot"));
    assert!(copy.arg(directory.path()).status().unwrap().success());
    let library = program(&format!("{DLL_PREFIX}_native{DLL_SUFFIX}"));
    std::fs::copy(library, directory.path().join("folkmoot/_native.abi3.so")).unwrap();

    let mut pytest = Command::new("python3");
    pytest
        .args(["-m", "pytest", "-p", "no:cacheprovider"])
        // Only an installed package has the entry point.
        .args(["-p", "folkmoot.pytest_plugin"])
        .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        .env("PYTHONPATH", directory.path())
        .env("FOLKMOOT_PROGRAM", program("folkmoot"))
        .current_dir(source);
    if !available(Need::FastApi) {
        pytest.arg("--ignore=tests/test_web.py");
    }
    let ran = Process::start(&mut pytest).end_within(Duration::from_secs(600));
    println!("{}", ran.succeeded().stdout);
}
