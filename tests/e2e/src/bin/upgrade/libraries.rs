//! Runs the release's Python and Go tests against the libraries and the server of the working tree.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::program;
use folkmoot_e2e::release::{self, RELEASE, root, run};
use tempfile::TempDir;

/// The tests, with the files that they read. Some of them run the examples of the manual.
const TESTS: [&str; 5] = [
    "client/python/tests",
    "client/go/*_test.go",
    "client/go/testdata",
    "docs/reference/errors.md",
    "docs/use",
];
const PYTHON: &str = "client/python";
const GO: &str = "client/go";
/// This test waits for the requests of the polls, which the library sends only to the release's server.
const GO_TEST_OF_POLLS: &str = "^TestASessionReturnsToItsHomeWithItsLockAndItsWatch$";
const HAS_PACKAGES: &str = "import sys, fastapi, pytest, uvicorn; \
                            sys.exit(sys.version_info < (3, 15) or pytest.version_tuple < (7,))";

/// A copy of the libraries, with the release's tests in place of their own.
pub(crate) struct Libraries(TempDir);

impl Libraries {
    /// Copies the files and checks the tools, so that a missing one shows before the long upgrade.
    pub(crate) fn prepare() -> Result<Self> {
        let libraries = Self(tempfile::tempdir()?);
        let tree = libraries.0.path();
        let (clients, python) = (tree.join("client"), tree.join(PYTHON));
        fs::create_dir(&clients)?;
        let mut copy = Command::new("cp");
        copy.args(["-R", PYTHON, GO]);
        run(copy.arg(clients).current_dir(root()))?;
        fs::remove_dir_all(python.join("tests"))?;
        remove_go_tests(&tree.join(GO))?;
        release::export(&TESTS, tree)?;
        let native = python.join("python/folkmoot/_native.abi3.so");
        fs::copy(program("lib_native.so"), native)?;

        run(libraries.python().args(["-c", HAS_PACKAGES]))
            .context("cannot run the Python tests: install Python 3.15 and pytest 7 or later, FastAPI and uvicorn")?;
        run(libraries.go().arg("list").stdout(Stdio::null()))
            .context("cannot run the Go tests: install the Go of client/go/go.mod, or later")?;
        Ok(libraries)
    }

    /// Runs the tests of both languages, even if the first ones fail.
    pub(crate) fn check(&self, folkmoot: &Path) -> Result<()> {
        let mut python = self.python();
        // Only an installed package has the entry point of the plugin.
        python.args(["-m", "pytest", "-q", "-p", "folkmoot.pytest_plugin"]);
        let go = |choice: &str| {
            let mut go = self.go();
            go.args(["test", "-count=1", "-vet=off", choice, GO_TEST_OF_POLLS]);
            go.arg("./...");
            go
        };
        // A choice that matches no test would succeed.
        let listed = go("-list").output()?.stdout;
        ensure!(
            listed.starts_with(b"Test"),
            "the release has no test {GO_TEST_OF_POLLS}"
        );
        // The upgrade has chosen the release's program with `use_folkmoot`.
        let released = program("folkmoot");
        let runs = [
            ("Python", python, folkmoot),
            ("Go", go("-skip"), folkmoot),
            ("Go", go("-run"), released.as_path()),
        ];
        let mut failures = Vec::new();
        for (language, mut tests, folkmoot) in runs {
            println!("Running the {language} tests of release {RELEASE}");
            if let Err(error) = run(tests.env("FOLKMOOT_PROGRAM", folkmoot)) {
                failures.push(format!(
                    "the release's {language} tests did not pass: {error:#}"
                ));
            }
        }
        ensure!(failures.is_empty(), failures.join("\n"));
        Ok(())
    }

    fn python(&self) -> Command {
        let directory = self.0.path().join(PYTHON);
        let mut python = Command::new("python3");
        python.env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");
        python.env("PYTHONPATH", directory.join("python"));
        python.current_dir(directory);
        python
    }

    fn go(&self) -> Command {
        let mut go = Command::new("go");
        go.current_dir(self.0.path().join(GO)).envs([
            ("GOFLAGS", "-buildvcs=false"),
            ("GOPROXY", "off"),
            ("GOTOOLCHAIN", "local"),
        ]);
        go
    }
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
