//! Runs the tests of the Python client, with the native module that cargo has built.

use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use folkmoot_e2e::{Process, program};

#[test]
fn the_tests_of_the_python_client_pass() {
    let python = || Command::new("python3");
    let probe = "import sys, pytest; assert sys.version_info >= (3, 10)";
    let probed = python().args(["-c", probe]).output();
    if !probed.is_ok_and(|probed| probed.status.success()) {
        let missing = "the Python client is not tested: it needs Python 3.10 or later, with pytest";
        assert!(std::env::var_os("CI").is_none(), "{missing}");
        return eprintln!("{missing}");
    }
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../client/python");
    let directory = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(source.join("python/folkmoot"));
    assert!(copy.arg(directory.path()).status().unwrap().success());
    let library = program(&format!("{DLL_PREFIX}_native{DLL_SUFFIX}"));
    std::fs::copy(library, directory.path().join("folkmoot/_native.abi3.so")).unwrap();

    let mut pytest = python();
    pytest
        .args(["-m", "pytest", "-p", "no:cacheprovider"])
        // Only an installed package has the entry point.
        .args(["-p", "folkmoot.pytest_plugin"])
        .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        .env("PYTHONPATH", directory.path())
        .env("FOLKMOOT_PROGRAM", program("folkmoot"))
        .current_dir(source);
    let ran = Process::start(&mut pytest).end_within(Duration::from_secs(600));
    println!("{}", ran.succeeded().stdout);
}
