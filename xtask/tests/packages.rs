//! `cargo xtask package` without its tools, which only `cargo xtask package --check` needs.

use std::process::Command;

use crate::{assert_none, files};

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
}

#[test]
fn the_chart_has_the_present_version() {
    let version = env!("CARGO_PKG_VERSION");
    let (_, chart) = files("deploy/chart/", "Chart.yaml").pop().unwrap();
    let expected = format!("\nversion: {version}\nappVersion: {version}\n");
    assert!(chart.contains(&expected), "{chart}");
}

#[test]
fn the_image_is_named_with_the_present_version() {
    let version = env!("CARGO_PKG_VERSION");
    let (mut named, mut outdated) = (0, Vec::new());
    for (path, text) in [files("docs/", ".md"), files("deploy/", "compose.yaml")].concat() {
        for tag in text.split("localhost/folkmoot:").skip(1) {
            named += 1;
            if tag.starts_with(char::is_numeric) && !tag.starts_with(version) {
                outdated.push(path.clone());
            }
        }
    }
    assert!(named > 1, "only {named} names");
    assert_none(&outdated);
}
