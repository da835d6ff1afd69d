//! `cargo xtask package` without a build. `cargo xtask package --check` installs the real packages.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use folkmoot_test_needs::{Need, available};

use crate::{assert_none, files};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the output of a command that must succeed.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Creates an empty target directory, and returns it with the command that packages a part in it.
fn package(part: &str) -> (PathBuf, Command) {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("package-{part}"));
    let _ = fs::remove_dir_all(&target);
    fs::create_dir_all(&target).unwrap();
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    xtask
        .args(["package", part])
        .env("CARGO_TARGET_DIR", &target);
    (target, xtask)
}

/// Runs the command without any tool on the path, and returns its error.
fn error_of(arguments: &[&str]) -> String {
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    xtask.arg("package").args(arguments).env("PATH", "");
    // A build that begins by mistake must fail immediately.
    let output = xtask.env("CARGO", "/nonexistent").output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn the_missing_tools_of_the_chosen_parts_are_named_before_the_build() {
    let error = error_of(&["deb", "image"]);
    assert!(
        error.contains("cargo install --locked cargo-deb"),
        "{error}"
    );
    assert!(error.contains("apt install buildah"), "{error}");
    assert!(!error.contains("maturin"), "{error}");
}

#[test]
fn wrong_arguments_are_named() {
    assert!(error_of(&["rpm"]).contains("does not take rpm"));
    assert!(error_of(&["--program"]).contains("needs a file"));
    assert!(error_of(&["--program", "/nonexistent"]).contains("/nonexistent: "));
    for name in ["", "--check", "host/folkmoot:1", "host/Folkmoot"] {
        assert!(error_of(&["--image", name]).contains("--image needs a name"));
    }
}

#[test]
fn binstall_finds_the_binary_in_the_tarball() {
    let (target, mut xtask) = package("tarball");
    // `strip` refuses a script.
    let source = format!("#include <stdio.h>\nint main() {{ puts(\"folkmoot {VERSION} ()\"); }}");
    fs::write(target.join("stub.c"), source).unwrap();
    output(Command::new("cc").arg("stub.c").current_dir(&target));
    output(xtask.arg("--program").arg(target.join("a.out")));

    let manifest = fs::read_to_string(xtask::root().join("cli/Cargo.toml")).unwrap();
    assert!(manifest.contains("\nrepository.workspace = true\n"));
    let value = |key: &str| {
        let (_, rest) = manifest.split_once(&format!("\n{key} = \"")).unwrap();
        let (template, _) = rest.split_once('"').unwrap();
        template
            .replace("{ name }", "folkmoot")
            .replace("{ bin }", "folkmoot")
            .replace("{ version }", VERSION)
            .replace("{ target-arch }", ARCH)
    };
    let release = format!("{{ repo }}/releases/download/v{VERSION}/");
    let tarball = value("pkg-url").replace(&release, "package/");
    assert_eq!(value("pkg-fmt"), "tgz");
    output(
        Command::new("tar")
            .args(["-xzf", &tarball])
            .current_dir(&target),
    );
    let printed = output(&mut Command::new(target.join(value("bin-dir"))));
    assert_eq!(printed, format!("folkmoot {VERSION} ()\n"));
}

#[test]
fn the_packaged_chart_installs_the_given_image() {
    if !available(Need::Helm) {
        return;
    }
    let name = "registry.example:5000/team/folkmoot";
    let (target, mut xtask) = package("chart");
    output(xtask.args(["--image", name]));
    let chart = target.join(format!("package/folkmoot-{VERSION}.tgz"));
    let objects = output(
        Command::new("helm")
            .args(["template", "--kube-version=1.30.0"])
            .arg(chart),
    );
    let lines = objects.lines().map(str::trim);
    let mut images = Vec::from_iter(lines.filter_map(|line| line.strip_prefix("image: ")));
    images.dedup();
    assert_eq!(images, [format!("\"{name}:{VERSION}\"")]);
}

#[test]
fn the_chart_takes_pull_secrets_as_names_and_as_objects() {
    if !available(Need::Helm) {
        return;
    }
    let objects = output(Command::new("helm").args([
        "template",
        "--kube-version=1.30.0",
        "--set=image.pullSecrets[0]=a,image.pullSecrets[1].name=b",
        concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/chart"),
    ]));
    let lines = objects.lines().map(str::trim);
    let mut lists = Vec::from_iter(lines.filter_map(|it| it.strip_prefix("imagePullSecrets: ")));
    lists.dedup();
    assert_eq!(lists, [r#"[{"name":"a"},{"name":"b"}]"#]);
}

#[test]
fn the_chart_has_the_present_version() {
    let (_, chart) = files("deploy/chart/", "Chart.yaml").pop().unwrap();
    let expected = format!("\nversion: {VERSION}\nappVersion: {VERSION}\n");
    assert!(chart.contains(&expected), "{chart}");
}

#[test]
fn the_clients_for_java_and_typescript_have_the_present_version() {
    let poms = files("client/java/", "pom.xml");
    assert!(poms.len() > 1, "only {} modules", poms.len());
    for (path, pom) in poms {
        let parent = format!("folkmoot-parent</artifactId><version>{VERSION}</version>");
        assert!(
            String::from_iter(pom.split_whitespace()).contains(&parent),
            "{path}"
        );
    }
    let (_, package) = files("client/typescript/", "package.json").pop().unwrap();
    assert!(
        package.contains(&format!("\"version\": \"{VERSION}\"")),
        "{package}"
    );
}

#[test]
fn the_image_is_named_with_the_present_version() {
    let (mut named, mut outdated) = (0, Vec::new());
    for (path, text) in [files("docs/", ".md"), files("deploy/", "compose.yaml")].concat() {
        for tag in text.split("localhost/folkmoot:").skip(1) {
            named += 1;
            if tag.starts_with(char::is_numeric) && !tag.starts_with(VERSION) {
                outdated.push(path.clone());
            }
        }
    }
    assert!(named > 1, "only {named} names");
    assert_none(&outdated);
}
