//! The packages that take one command of a tool each.

use std::env::consts::ARCH;
use std::fs;
use std::process::Command;

use xtask::{Result, cargo, root, run};

use super::{Directories, VERSION, copy, input, write};

pub(super) fn tarball(directories: &Directories) -> Result<()> {
    let name = format!("folkmoot-{VERSION}-{ARCH}-linux");
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
    ])
    .arg(format!("--transform=s/^prefix/{name}/"))
    .arg("--file")
    .arg(directories.out.join(format!("{name}.tar.gz")));
    run(tar.arg("prefix").current_dir(&directories.work))
}

pub(super) fn deb(directories: &Directories) -> Result<()> {
    for script in ["debian/postinst", "debian/prerm", "debian/postrm"] {
        copy(&input(script), &directories.work.join(script))?;
    }
    let mut deb = in_wrapper("cargo-deb", directories)?;
    deb.args(["--no-build", "--no-strip", "--compress-system", "--output"]);
    run(deb.arg(&directories.out))
}

pub(super) fn wheel(directories: &Directories) -> Result<()> {
    let linker = directories.work.join("link");
    copy(&input("wrapper/link"), &linker)?;
    let mut maturin = in_wrapper("maturin", directories)?;
    maturin.args(["build", "--out"]).arg(&directories.out);
    run(maturin.args(["--", &format!("-Clinker={}", linker.display())]))
}

/// Writes the wrapper crate around the prefix, and creates a command that runs a tool in it.
fn in_wrapper(tool: &str, Directories { work, .. }: &Directories) -> Result<Command> {
    let manifest = fs::read_to_string(input("wrapper/manifest.toml"))?;
    let (license, repository) = (env!("CARGO_PKG_LICENSE"), env!("CARGO_PKG_REPOSITORY"));
    let inherited = format!(
        "version = {VERSION:?}\nlicense = {license:?}\nrepository = {repository:?}\nhomepage = {repository:?}"
    );
    write(
        &work.join("Cargo.toml"),
        format!("{manifest}\n[workspace.package]\n{inherited}\n"),
    )?;
    write(&work.join("main.rs"), "fn main() {}\n")?;
    copy(
        &input("wrapper/pyproject.toml"),
        &work.join("pyproject.toml"),
    )?;
    copy(&root().join("LICENSE"), &work.join("LICENSE"))?;
    let mut command = Command::new(tool);
    // In a directory that outlasts the run, cargo would keep the program of the former one.
    for variable in ["CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"] {
        command.env(variable, work.join("target"));
    }
    command.current_dir(work);
    Ok(command)
}

pub(super) fn client(directories: &Directories) -> Result<()> {
    let mut maturin = Command::new("maturin");
    // These are the variables whose presence would make cargo compile dependencies again.
    for (name, _) in cargo(&[]).get_envs() {
        maturin.env_remove(name);
    }
    maturin.args(["build", "--release", "--locked", "--strip", "--out"]);
    run(maturin
        .arg(&directories.out)
        .current_dir(root().join("client/python")))
}

pub(super) fn chart(directories: &Directories) -> Result<()> {
    let mut helm = Command::new("helm");
    helm.arg("package").arg(input("chart"));
    helm.args(["--version", VERSION, "--app-version", VERSION]);
    run(helm.arg("--destination").arg(&directories.out))
}
