//! The OCI image: the program, and the few files of this machine that it needs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::{Result, root, run};

use super::{Job, VERSION, copy, input, make_public, output, write};

pub(super) const FILE: &str = "folkmoot-image.tar";
/// The name of the image in that file, and in the sources of the chart.
pub(super) const LOCAL: &str = "localhost/folkmoot";

/// Before 2.34, glibc loads these libraries to resolve names, and `ldd` does not list them.
const RESOLVERS: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];
/// Debian's public root certificates, without those that this machine's administrator has added.
const PUBLIC_ROOTS: &str = "/usr/share/ca-certificates/mozilla";
/// The files with all root certificates. The image has the first one.
const BUNDLES: [&str; 2] = [
    "etc/ssl/certs/ca-certificates.crt",
    "etc/pki/tls/certs/ca-bundle.crt",
];

/// Returns whether a tag can follow this name. Only the host can have a colon, before its port.
pub(super) fn is_repository(name: &str) -> bool {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '_' | '-' | '/' | ':');
    let path = name.split_once('/').map_or(name, |(_, path)| path);
    name.chars().all(is_allowed) && path.starts_with(char::is_alphanumeric) && !path.contains(':')
}

pub(super) fn build(job: &Job) -> Result<()> {
    let context = job.work.join("image");
    fs::create_dir_all(context.join("empty"))?;
    fill(&context.join("root"), &job.program())?;
    make_public(&context)?;
    fs::set_permissions(context.join("root/tmp"), fs::Permissions::from_mode(0o1777))?;

    // A store of its own leaves the user's images alone. Its driver works on any file system.
    let mut buildah = Command::new("buildah");
    buildah.arg("--root").arg(job.work.join("store"));
    buildah.arg("--runroot").arg(job.work.join("run"));
    buildah.args(["--storage-driver=vfs", "build", "--quiet"]);
    buildah.args(["--pull-never", "--isolation=chroot"]);
    for (name, value) in [
        ("title", "Folkmoot"),
        ("version", VERSION),
        ("licenses", env!("CARGO_PKG_LICENSE")),
        ("source", env!("CARGO_PKG_REPOSITORY")),
    ] {
        buildah.arg(format!("--label=org.opencontainers.image.{name}={value}"));
    }
    buildah.arg(format!("--tag=oci-archive:{FILE}:{LOCAL}:{VERSION}"));
    buildah
        .arg("--file")
        .args([input("Containerfile"), context]);
    run(buildah.current_dir(&job.out))
}

/// Writes the image's file system.
fn fill(tree: &Path, program: &Path) -> Result<()> {
    copy(program, &tree.join("usr/bin/folkmoot"))?;
    for library in libraries(program)? {
        copy(&library, &tree.join(library.strip_prefix("/")?))?;
    }
    copy(
        &root().join("LICENSE"),
        &tree.join("usr/share/doc/folkmoot/LICENSE"),
    )?;
    write(&tree.join(BUNDLES[0]), root_certificates()?)?;
    write(&tree.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    write(&tree.join("etc/group"), "folkmoot:x:65532:\n")?;
    let user = "folkmoot:x:65532:65532::/var/lib/folkmoot:/sbin/nologin\n";
    write(&tree.join("etc/passwd"), user)?;
    fs::create_dir_all(tree.join("var/lib"))?;
    Ok(fs::create_dir(tree.join("tmp"))?)
}

fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let listed = output(Command::new("ldd").arg(program))?;
    let paths = listed.split_whitespace().map(PathBuf::from);
    let mut libraries: Vec<_> = paths.filter(|path| path.is_absolute()).collect();
    if let Some(libc) = libraries.iter().find(|path| path.ends_with("libc.so.6")) {
        let resolvers = RESOLVERS.map(|name| libc.with_file_name(name));
        libraries.extend(resolvers.into_iter().filter(|path| path.exists()));
    }
    Ok(libraries)
}

fn root_certificates() -> Result<String> {
    let mut files: Vec<_> = match fs::read_dir(PUBLIC_ROOTS) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => {
            let bundles = BUNDLES.iter().map(|name| Path::new("/").join(name));
            bundles.filter(|path| path.exists()).take(1).collect()
        }
    };
    if files.is_empty() {
        return Err("this machine has no root certificates: apt install ca-certificates".into());
    }
    files.sort();
    let read = |file| Ok(fs::read_to_string(file)? + "\n");
    files.into_iter().map(read).collect()
}
