//! The packages that take one command of a tool each.

use std::env::consts::ARCH;
use std::fs;
use std::path::Path;
use std::process::Command;

use xtask::{Result, cargo, libraries, root, run};

use super::{Job, VERSION, copy, image, input, write};

pub(super) fn tarball(job: &Job) -> Result<()> {
    archive(
        &job.prefix(),
        &format!("folkmoot-{VERSION}-{ARCH}-linux"),
        job,
    )
}

/// Packs a directory as `NAME.tar.gz`, in which it is called `NAME`.
fn archive(directory: &Path, name: &str, job: &Job) -> Result<()> {
    let (Some(parent), Some(own)) = (directory.parent(), directory.file_name()) else {
        return Err(format!("{} has no name", directory.display()).into());
    };
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
        // The builder's umask must not keep other users from reading the files.
        "--mode=u=rwX,go=rX",
    ])
    .arg(format!("--transform=s/^{}/{name}/", own.display()))
    .arg("--file")
    .arg(job.out.join(format!("{name}.tar.gz")));
    run(tar.arg(own).current_dir(parent))
}

pub(super) fn deb(job: &Job) -> Result<()> {
    for script in ["debian/postinst", "debian/prerm", "debian/postrm"] {
        copy(&input(script), &job.work.join(script))?;
    }
    let mut deb = in_wrapper("cargo-deb", job)?;
    deb.args(["--no-build", "--no-strip", "--compress-system", "--output"]);
    run(deb.arg(&job.out))
}

pub(super) fn wheel(job: &Job) -> Result<()> {
    let linker = job.work.join("link");
    copy(&input("wrapper/link"), &linker)?;
    let mut maturin = in_wrapper("maturin", job)?;
    maturin.args(["build", "--out"]).arg(&job.out);
    run(maturin.args(["--", &format!("-Clinker={}", linker.display())]))
}

/// Writes the wrapper crate around the prefix, and creates a command that runs a tool in it.
fn in_wrapper(tool: &str, Job { work, .. }: &Job) -> Result<Command> {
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

pub(super) fn client(job: &Job) -> Result<()> {
    let mut maturin = Command::new("maturin");
    // These are the variables whose presence would make cargo compile dependencies again.
    for (name, _) in cargo(&[]).get_envs() {
        maturin.env_remove(name);
    }
    maturin.args(["build", "--release", "--locked", "--strip", "--out"]);
    run(maturin
        .arg(&job.out)
        .current_dir(root().join("client/python")))
}

/// Packs the jars with their descriptions of dependencies, as a repository for Maven or Gradle.
pub(super) fn maven(job: &Job) -> Result<()> {
    let repository = libraries::java()?.repository;
    archive(&repository, &format!("folkmoot_maven-{VERSION}"), job)
}

pub(super) fn npm(job: &Job) -> Result<()> {
    let file = job.out.join(format!("folkmoot_npm-{VERSION}.tgz"));
    copy(&libraries::typescript()?.package, &file)
}

pub(super) fn chart(job: &Job) -> Result<()> {
    // `helm package` cannot set a value, so it gets a changed copy.
    let chart = job.work.join("chart");
    run(Command::new("cp")
        .arg("-RL")
        .arg(input("chart"))
        .arg(&chart))?;
    let file = chart.join("values.yaml");
    let values = fs::read_to_string(&file)?;
    write(&file, values.replace(image::LOCAL, &job.image))?;
    let mut helm = Command::new("helm");
    helm.arg("package").arg(chart);
    helm.args(["--version", VERSION, "--app-version", VERSION]);
    run(helm.arg("--destination").arg(&job.out))
}
