//! A release build with profile-guided optimisation (`docs/internals/design-interfaces.md`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use xtask::{Result, build_guests, cargo, is_standard, root, run, target_directory};

use crate::{compare, output};

/// The programs that run servers under load.
const COMPARE: &str = "compare";
const TRAIN_HTTP: &str = "train-http";

/// The options of all runs of `compare`.
const BRIEFLY: &str = "--alone --strict --generators 1 --repeats 1 --warm-ups 0 --seconds 1";
/// The further options of each run. Code that no run executes is optimised for size. A killed server
/// writes no profile, so `nodes` and `routers`, which begin with a restart, follow no other load.
const COMPARISONS: [&str; 4] = [
    "--only write,create,read,local-read,mixed,lock,election,queue,queue-batches,counter,watch",
    "--only write-1x1,write-64x1,create,read-8x1,local-read-64x1,mixed,lock-8x1,watch --gateway",
    "--only nodes --nodes 200000",
    "--only routers,maps --watchers 100 --partitions 1024",
];
const HTTP_OPTIONS: &str = "--seconds 10";

/// The modules that must have counts. Each has only one run, whose counts are lost if its servers
/// are killed.
const TRAINED: [(&str, &str); 2] = [
    ("the HTTP server", "folkmoot_http::api::sessions::sync"),
    ("the partition planner", "folkmoot_core::partitions::plan"),
];

/// Builds `folkmoot` twice, and returns the path of the optimised program. Without a change of the
/// sources, another call repeats no step.
pub(crate) fn build_optimised() -> Result<PathBuf> {
    run(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    build_guests(is_standard)?;
    // A debug build is too slow to cause the batches of a busy server. These are the packages of a run for the
    // page, so that both share their builds. The package of `train-http` is already among their dependencies.
    run(compare::build(true).args(["--package", "folkmoot-e2e"]))?;
    let directory = target_directory().join("profile-guided");
    let (counts, profile) = (
        directory.join("counts"),
        directory.join("folkmoot.profdata"),
    );

    eprintln!("step 1 of 3: building a server that records a profile");
    let recording = build_with(&directory, "profile-generate", &counts)?;

    let inputs = [
        recording.clone(),
        generator(COMPARE),
        generator(TRAIN_HTTP),
        root().join(file!()),
    ];
    if is_current(&profile, &inputs)? {
        eprintln!("step 2 of 3: keeping {}", profile.display());
    } else {
        eprintln!("step 2 of 3: running clusters under load");
        train(&recording, &counts)?;
        merge(&counts, &profile)?;
    }

    // rustc lists the profile among the inputs of each crate, so cargo notices a new one.
    eprintln!("step 3 of 3: building with the profile");
    let optimised = directory.join("folkmoot");
    fs::copy(build_with(&directory, "profile-use", &profile)?, &optimised)?;
    Ok(optimised)
}

fn generator(name: &str) -> PathBuf {
    target_directory().join("release").join(name)
}

/// Builds `folkmoot` with a code generation option that names a path, and returns the program.
///
/// A profile finds its functions by their symbols. Cargo's profile changes these, and the flags do
/// not, so the two builds must differ only in the flags.
fn build_with(directory: &Path, option: &str, path: &Path) -> Result<PathBuf> {
    // With an explicit target, the option does not apply to build scripts and macros.
    let host = rustc_print("host-tuple")?;
    let mut build = cargo(&["build", "--locked", "--profile=optimised"]);
    build.args(["--package", "folkmoot", "--target", &host]);
    build.arg("--target-dir").arg(directory);
    // Unlike `RUSTFLAGS`, this variable allows spaces in the path.
    run(build.env(
        "CARGO_ENCODED_RUSTFLAGS",
        format!("-C{option}={}", path.display()),
    ))?;
    Ok(directory.join(host).join("optimised/folkmoot"))
}

/// Returns whether a file exists, and is newer than all its inputs.
fn is_current(file: &Path, inputs: &[PathBuf]) -> Result<bool> {
    if !file.exists() {
        return Ok(false);
    }
    let written = fs::metadata(file)?.modified()?;
    for input in inputs {
        if fs::metadata(input)?.modified()? >= written {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs the recording program under each load. It writes to the directory `counts`.
fn train(recording: &Path, counts: &Path) -> Result<()> {
    if counts.exists() {
        fs::remove_dir_all(counts)?;
    }
    let comparisons = COMPARISONS.map(|options| (COMPARE, format!("{BRIEFLY} {options}")));
    let http = (TRAIN_HTTP, HTTP_OPTIONS.to_owned());
    for (name, options) in comparisons.into_iter().chain([http]) {
        let mut load = Command::new(generator(name));
        load.args(options.split(' '));
        load.arg("--folkmoot").arg(recording);
        // This variable would send the counts elsewhere.
        run(load.env_remove("LLVM_PROFILE_FILE").stdout(Stdio::null()))?;
    }
    Ok(())
}

/// Writes the profile, unless the counts are incomplete.
fn merge(counts: &Path, profile: &Path) -> Result<()> {
    let tool = PathBuf::from(rustc_print("target-libdir")?).with_file_name("bin/llvm-profdata");
    let unchecked = profile.with_extension("unchecked");
    let mut merge = Command::new(&tool);
    merge.arg("merge").arg(counts);
    run(merge.arg("--output").arg(&unchecked))?;
    let mut show = Command::new(&tool);
    require_counts(&output(show.args(["show", "--covered"]).arg(&unchecked))?)?;
    Ok(fs::rename(unchecked, profile)?)
}

/// Fails unless each module of [`TRAINED`] has a function among these, one on each line.
fn require_counts(executed: &str) -> Result<()> {
    for (part, module) in TRAINED {
        let mangled = module.split("::").map(|it| format!("{}{it}", it.len()));
        let mangled = String::from_iter(mangled);
        let mut paths = executed.lines().filter_map(own_path);
        if !paths.any(|path| path.starts_with(&mangled)) {
            return Err(format!(
                "the profile has no counts for {part} ({module}): check that a load uses it, \
                 and that its servers end with SIGTERM"
            )
            .into());
        }
    }
    Ok(())
}

/// Returns a symbol from the name of its first crate on. Later crates belong to type arguments, so
/// they do not show where the code is.
fn own_path(function: &str) -> Option<&str> {
    // A local function begins with its file and a semicolon. A crate is `CsHASH_NAME`.
    let (_, symbol) = function.split_once("_R")?;
    let (_, first_crate) = symbol.split_once("Cs")?;
    Some(first_crate.split_once('_')?.1)
}

fn rustc_print(what: &str) -> Result<String> {
    let printed = output(Command::new("rustc").args(["--print", what]))?;
    Ok(printed.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::{Duration, SystemTime};

    use super::*;

    const HTTP: &str = "folkmoot_http.2da2ebbf0c50c18b-cgu.0;_RNvXs3_NtNtNtNtCsj6gN5iWLlFW_13folkmoot_http3api8sessions4sync6wishesNtB5_4SpecNtNtCsiNekjdl96nZ_4core7default7Default7defaultBd_";
    const PLANNER: &str =
        "_RNvMNtNtNtCsgWsAJmXcXPp_13folkmoot_core10partitions4plan8fallbackNtB2_12FallbackPlan3new";
    const ONLY_A_TYPE: &str = "_RINvNtCsiNekjdl96nZ_4core3ptr9drop_glueNtNtNtNtCsgWsAJmXcXPp_13folkmoot_core10partitions4plan8fallback12FallbackPlanEBJ_";

    #[test]
    fn a_profile_needs_counts_for_http_and_for_the_planner() {
        let check = |functions: &[&str]| require_counts(&functions.join("\n"));
        check(&["main", HTTP, PLANNER]).unwrap();
        let error = check(&[PLANNER]).unwrap_err().to_string();
        assert!(error.contains("no counts for the HTTP server"), "{error}");
        let error = check(&[HTTP, ONLY_A_TYPE]).unwrap_err().to_string();
        assert!(error.contains("for the partition planner"), "{error}");
    }

    #[test]
    fn the_modules_that_need_counts_exist() {
        for (_, module) in TRAINED {
            let (package, inner) = module.split_once("::").unwrap();
            let package = package.replace("folkmoot_", "kernel/");
            let path = root().join(format!("{package}/src/{}", inner.replace("::", "/")));
            assert!(path.is_dir(), "{}", path.display());
        }
    }

    #[test]
    fn a_profile_is_kept_until_an_input_changes() {
        let directory = std::env::temp_dir().join(format!("profile {}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let write = |name: &str, second: u64| {
            let path = directory.join(name);
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            File::create(&path).unwrap().set_modified(time).unwrap();
            path
        };
        let inputs = [write("server", 1), write("load", 2)];
        assert!(!is_current(&directory.join("profile"), &inputs).unwrap());
        let profile = write("profile", 3);
        assert!(is_current(&profile, &inputs).unwrap());
        write("load", 3);
        assert!(!is_current(&profile, &inputs).unwrap());
        fs::remove_dir_all(directory).unwrap();
    }
}
