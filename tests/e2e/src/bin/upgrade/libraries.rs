//! Runs the release's Python and Go tests against the libraries and the server of the working tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use folkmoot_e2e::program;
use folkmoot_e2e::release::{self, RELEASE, root, run};

/// The tests, with the files that they read. Some of them run the examples of the manual.
const TESTS: [&str; 4] = [
    "client/python/tests",
    "client/go/*_test.go",
    "client/go/testdata",
    "docs/use",
];

pub(crate) fn check(folkmoot: &Path) -> Result<()> {
    let tree = tempfile::tempdir()?;
    let clients = tree.path().join("client");
    let (python, go) = (clients.join("python"), clients.join("go"));
    fs::create_dir(&clients)?;
    let mut copy = Command::new("cp");
    copy.args(["-R", "client/python", "client/go"]);
    run(copy.arg(&clients).current_dir(root()))?;
    fs::remove_dir_all(python.join("tests"))?;
    remove_go_tests(&go)?;
    release::export(&TESTS, tree.path())?;

    println!("Running the Python tests of release {RELEASE}");
    let native = python.join("python/folkmoot/_native.abi3.so");
    fs::copy(program("lib_native.so"), native)?;
    let mut pytest = Command::new("python3");
    // Only an installed package has the entry point of the plugin.
    pytest.args(["-m", "pytest", "-q", "-p", "folkmoot.pytest_plugin"]);
    pytest.env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");
    pytest.env("PYTHONPATH", python.join("python"));
    run(pytest.env("FOLKMOOT_PROGRAM", folkmoot).current_dir(python))
        .context("the release's Python tests, which need pytest, did not pass")?;

    println!("Running the Go tests of release {RELEASE}");
    let mut test = Command::new("go");
    test.args(["test", "-count=1", "-vet=off", "./..."]).envs([
        ("GOFLAGS", "-buildvcs=false"),
        ("GOPROXY", "off"),
        ("GOTOOLCHAIN", "local"),
    ]);
    run(test.env("FOLKMOOT_PROGRAM", folkmoot).current_dir(go))
        .context("the release's Go tests did not pass")
}

fn remove_go_tests(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            remove_go_tests(&path)?;
        } else if path.to_string_lossy().ends_with("_test.go") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
