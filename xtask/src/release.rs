//! A release build with profile-guided optimisation (`docs/internals/design-interfaces.md`).

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use xtask::{Result, build_guests, cargo, run, target_directory};

use crate::{OPTIMISED, build, is_recipe, program};

/// The options of `compare` for each profiled run. Code that none of them executes is optimised for
/// size. A killed server writes no profile, so the restart has a run of its own.
const TRAINING: [&str; 3] = [
    "--only write,create,read,local-read,mixed,lock,election,queue,queue-batches,counter,watch",
    "--only write,create,read,local-read,mixed,lock,watch --gateway",
    "--only nodes --nodes 200000",
];

/// Builds `folkmoot` twice, and returns the path of the optimised program.
pub(crate) fn build_optimised() -> Result<PathBuf> {
    run(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    build_guests(is_recipe)?;
    run(&mut build(&["compare"]))?;
    let directory = target_directory().join("profile-guided");
    let (counts, profile) = (
        directory.join("counts"),
        directory.join("folkmoot.profdata"),
    );

    eprintln!("step 1 of 3: building a server that records a profile");
    let recording = build_with(&directory, "profile-generate", &counts)?;

    eprintln!("step 2 of 3: running a cluster under load");
    if counts.exists() {
        std::fs::remove_dir_all(&counts)?;
    }
    for options in TRAINING {
        let mut compare = program("compare");
        compare.args(["--alone", "--repeats", "1", "--seconds", "2"]);
        compare
            .args(options.split(' '))
            .arg("--folkmoot")
            .arg(&recording);
        run(compare.stdout(Stdio::null()))?;
    }
    let tools = PathBuf::from(rustc_print("target-libdir")?).with_file_name("bin");
    let mut merge = Command::new(tools.join("llvm-profdata"));
    run(merge
        .arg("merge")
        .arg(&counts)
        .arg("--output")
        .arg(&profile))?;

    eprintln!("step 3 of 3: building with the profile");
    let optimised = directory.join("folkmoot");
    std::fs::copy(build_with(&directory, "profile-use", &profile)?, &optimised)?;
    Ok(optimised)
}

/// Builds `folkmoot` with a code generation option that names a path, and returns the program.
fn build_with(directory: &Path, option: &str, path: &Path) -> Result<PathBuf> {
    // With an explicit target, the option does not apply to build scripts and macros.
    let host = rustc_print("host-tuple")?;
    let mut build = cargo(&[
        "build",
        OPTIMISED,
        "--package",
        "folkmoot",
        "--target",
        &host,
    ]);
    build.arg("--target-dir").arg(directory);
    // Unlike `RUSTFLAGS`, this variable allows spaces in the path.
    run(build.env(
        "CARGO_ENCODED_RUSTFLAGS",
        format!("-C{option}={}", path.display()),
    ))?;
    Ok(directory.join(host).join("optimised/folkmoot"))
}

fn rustc_print(what: &str) -> Result<String> {
    let output = Command::new("rustc").args(["--print", what]).output()?;
    if !output.status.success() {
        return Err(format!("`rustc --print {what}` failed: {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
