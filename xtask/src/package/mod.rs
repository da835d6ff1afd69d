//! `cargo xtask package`: wraps one program in each kind of package, from the inputs in
//! `deploy`.

mod image;
mod parts;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use xtask::{Result, root, run, target_directory};

use crate::{HELP, output, release};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const SUMS: &str = "SHA256SUMS";

/// A program that a part needs, and the command that installs it.
type Tool = (&'static str, &'static str);

const STRIP: Tool = ("strip", "apt install binutils");
const TAR: Tool = ("tar", "apt install tar");
const MATURIN: Tool = ("maturin", "pipx install maturin");

/// One kind of package.
struct Part {
    name: &'static str,
    /// The beginning and the end of its file's name. The tools put versions and platforms between.
    file: (&'static str, &'static str),
    has_program: bool,
    tools: &'static [Tool],
    build: fn(&Job) -> Result<()>,
}

static PARTS: [Part; 8] = [
    Part {
        name: "tarball",
        file: ("folkmoot-", "-linux.tar.gz"),
        has_program: true,
        tools: &[STRIP, TAR],
        build: parts::tarball,
    },
    Part {
        name: "deb",
        file: ("folkmoot_", ".deb"),
        has_program: true,
        tools: &[
            STRIP,
            ("cargo-deb", "cargo install --locked cargo-deb"),
            // Without it, cargo-deb only warns, and omits the libraries from the dependencies.
            ("dpkg-shlibdeps", "apt install dpkg-dev"),
        ],
        build: parts::deb,
    },
    Part {
        name: "wheel",
        file: ("folkmoot_bin-", ".whl"),
        has_program: true,
        tools: &[STRIP, MATURIN],
        build: parts::wheel,
    },
    Part {
        name: "image",
        file: (image::FILE, ""),
        has_program: true,
        tools: &[STRIP, ("buildah", "apt install buildah")],
        build: image::build,
    },
    Part {
        name: "chart",
        file: ("folkmoot-", ".tgz"),
        has_program: false,
        tools: &[("helm", "micromamba install -c conda-forge kubernetes-helm")],
        build: parts::chart,
    },
    Part {
        name: "client",
        file: ("folkmoot-", ".whl"),
        has_program: false,
        tools: &[MATURIN],
        build: parts::client,
    },
    Part {
        name: "maven",
        file: ("folkmoot_maven-", ".tar.gz"),
        has_program: false,
        tools: &[("mvn", "install Java 25 and Maven 3.10"), TAR],
        build: parts::maven,
    },
    // The name that npm gives its file would match the chart's pattern.
    Part {
        name: "npm",
        file: ("folkmoot_npm-", ".tgz"),
        has_program: false,
        tools: &[("npm", "install Node.js 26 or later")],
        build: parts::npm,
    },
];

impl Part {
    /// Returns the names of this part's files in a directory. `cargo package` also writes there.
    fn files(&self, directory: &Path) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(self.file.0) && name.ends_with(self.file.1) {
                names.push(name);
            }
        }
        Ok(names)
    }
}

/// The directories and settings of one run.
struct Job {
    /// The finished packages.
    out: PathBuf,
    /// The intermediate files, which each run deletes.
    work: PathBuf,
    /// The image that the chart installs by default, without a tag.
    image: String,
}

impl Job {
    /// Returns the directory with the files of an installation, arranged as in `/usr/local`.
    fn prefix(&self) -> PathBuf {
        self.work.join("prefix")
    }

    /// Returns the stripped program.
    fn program(&self) -> PathBuf {
        self.prefix().join("bin/folkmoot")
    }
}

#[derive(Default)]
struct Options {
    program: Option<PathBuf>,
    image: Option<String>,
    check: bool,
    /// The names of the chosen parts. None stands for all.
    parts: Vec<String>,
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--check" => options.check = true,
                "--program" => {
                    let file = arguments.next().ok_or("--program needs a file")?;
                    let found = fs::canonicalize(file);
                    options.program = Some(found.map_err(|error| format!("{file}: {error}"))?);
                }
                "--image" => {
                    let name = arguments.next().filter(|name| image::is_repository(name));
                    let name = name.ok_or("--image needs a name in lower case, without a tag")?;
                    options.image = Some(name.clone());
                }
                name if PARTS.iter().any(|part| part.name == name) => {
                    options.parts.push(name.to_owned());
                }
                other => return Err(format!("`package` does not take {other}\n\n{HELP}").into()),
            }
        }
        if options.check && (options.program.is_some() || options.image.is_some()) {
            return Err(
                "--check builds nothing: run `package` with the other options before it".into(),
            );
        }
        Ok(options)
    }

    fn chosen(&self) -> Vec<&'static Part> {
        let is_chosen = |part: &&Part| self.parts.iter().any(|name| name == part.name);
        let parts = PARTS.iter();
        parts
            .filter(|part| self.parts.is_empty() || is_chosen(part))
            .collect()
    }
}

pub(crate) fn execute(arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let parts = options.chosen();
    let job = Job {
        out: target_directory().join("package"),
        work: target_directory().join("package-work"),
        image: options.image.unwrap_or_else(|| image::LOCAL.to_owned()),
    };
    if options.check {
        let mut check = Command::new(root().join("tests/packages/check"));
        check.arg(&job.out);
        return run(check.args(parts.iter().map(|part| part.name)));
    }
    require_tools(&parts)?;
    if job.work.exists() {
        fs::remove_dir_all(&job.work)?;
    }
    fs::create_dir_all(&job.work)?;
    fs::create_dir_all(&job.out)?;
    if parts.iter().any(|part| part.has_program) {
        step("program", || stage(options.program, &job))?;
    }
    // A run that fails must not leave the checksums of former files.
    fs::write(job.out.join(SUMS), "")?;
    for part in parts {
        for former in part.files(&job.out)? {
            fs::remove_file(job.out.join(former))?;
        }
        step(part.name, || (part.build)(&job))?;
    }
    fs::remove_dir_all(&job.work)?;
    write_sums(&job.out)
}

fn require_tools(parts: &[&Part]) -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |tool| std::env::split_paths(&path).any(|place| place.join(tool).is_file());
    let mut missing = String::new();
    for part in parts {
        for (tool, install) in part.tools.iter().filter(|(tool, _)| !exists(tool)) {
            missing += &format!("\n  `{}` needs {tool}: {install}", part.name);
        }
    }
    match missing.is_empty() {
        true => Ok(()),
        false => {
            Err(format!("tools are missing: install them, or name other parts{missing}").into())
        }
    }
}

fn step(name: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
    eprintln!("== {name}");
    let start = Instant::now();
    action()?;
    eprintln!("== {name}: {:.0?}", start.elapsed());
    Ok(())
}

/// Builds the profile-guided program unless one is given, and fills the prefix with it and its companions.
fn stage(given: Option<PathBuf>, job: &Job) -> Result<()> {
    let source = given.map_or_else(release::build_optimised, Ok)?;
    let version = output(Command::new(&source).arg("--version"))?;
    if !version.starts_with(&format!("folkmoot {VERSION} (")) {
        let source = source.display();
        return Err(
            format!("{source} is not folkmoot {VERSION}: build it from these sources").into(),
        );
    }
    let (prefix, program) = (job.prefix(), job.program());
    fs::create_dir_all(prefix.join("bin"))?;
    run(Command::new("strip").arg("-o").args([&program, &source]))?;
    for (shell, file) in [
        ("bash", "share/bash-completion/completions/folkmoot"),
        ("fish", "share/fish/vendor_completions.d/folkmoot.fish"),
        ("zsh", "share/zsh/site-functions/_folkmoot"),
    ] {
        let script = output(Command::new(&program).args(["completions", shell]))?;
        write(&prefix.join(file), script)?;
    }
    let pages = prefix.join("share/man/man1");
    output(Command::new(&program).arg("man").arg(pages))?;
    for (source, file) in [
        (
            input("folkmoot.service"),
            "lib/systemd/system/folkmoot.service",
        ),
        (input("sysusers.conf"), "lib/sysusers.d/folkmoot.conf"),
        (input("compose.yaml"), "share/doc/folkmoot/compose.yaml"),
        (root().join("LICENSE"), "share/doc/folkmoot/LICENSE"),
    ] {
        copy(&source, &prefix.join(file))?;
    }
    make_public(&prefix)
}

/// Writes the checksums of all packages in the directory, and prints their paths.
fn write_sums(out: &Path) -> Result<()> {
    let mut names = Vec::new();
    for part in &PARTS {
        names.extend(part.files(out)?);
    }
    let sums = output(Command::new("sha256sum").args(&names).current_dir(out))?;
    fs::write(out.join(SUMS), sums)?;
    for name in names.iter().map(String::as_str).chain([SUMS]) {
        println!("{}", out.join(name).display());
    }
    Ok(())
}

fn input(name: &str) -> PathBuf {
    root().join("deploy").join(name)
}

/// Writes a file, and creates the directories above it.
fn write(file: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    Ok(fs::write(file, content)?)
}

/// Copies a file with its mode, and creates the directories above the copy.
fn copy(source: &Path, file: &Path) -> Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    fs::copy(source, file).map_err(|error| format!("{}: {error}", source.display()))?;
    Ok(())
}

/// Lets every user read a tree, whatever the umask of the build.
fn make_public(tree: &Path) -> Result<()> {
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree))
}
