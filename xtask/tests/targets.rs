//! The targets that `cargo xtask test NAME` builds, and the profiles.

use std::collections::BTreeSet;
use std::fs;

use xtask::targets::{self, Kind};

fn selected(name: &str) -> Vec<(String, Kind)> {
    let all = targets::all().unwrap().into_iter();
    let selected = all.filter(|target| target.has_test(name));
    selected.map(|target| (target.name, target.kind)).collect()
}

#[test]
fn a_name_selects_only_the_targets_that_have_such_a_test() {
    let core = [("folkmoot-core".to_owned(), Kind::Library)];
    assert_eq!(selected("r62_a_sum_that_is_too_small"), core);
    assert_eq!(selected("tests::recounts::"), core);
    assert_eq!(selected("builder::tests::the_sizes"), core);
    assert_eq!(
        selected("rights::document::"),
        [("e2e".to_owned(), Kind::Tests)]
    );
    assert_eq!(selected("lib::tests"), []);
    assert_eq!(selected("no_test_has_this_name"), []);
}

/// `cargo test --workspace --test NAME` would build all of that name.
#[test]
fn each_program_of_tests_is_declared_under_a_name_of_its_own() {
    let all = targets::all().unwrap();
    let tests: Vec<_> = all
        .iter()
        .filter(|target| target.kind == Kind::Tests)
        .collect();
    let names: BTreeSet<_> = tests.iter().map(|target| &target.name).collect();
    assert_eq!(names.len(), tests.len(), "{names:?}");
    for (path, text) in crate::files("", "Cargo.toml") {
        let directory = format!("{}tests/", path.trim_end_matches("Cargo.toml"));
        let is_crate = text.contains("[package]") && xtask::root().join(&directory).is_dir();
        let has_tests = is_crate && !crate::files(&directory, ".rs").is_empty();
        let is_member = text.contains("workspace = true");
        assert!(
            !has_tests || !is_member || text.contains("[[test]]"),
            "{path}"
        );
    }
}

#[test]
fn no_target_with_tests_is_excluded_from_testing() {
    for target in targets::all().unwrap() {
        let is_skipped = !target.is_tested && target.has_test("");
        assert!(!is_skipped, "remove `test = false` from {}", target.name);
    }
}

/// A profile inherits the settings for packages, and cannot drop them.
#[test]
fn the_packages_optimise_every_library_fully() {
    let manifest = fs::read_to_string(xtask::root().join("Cargo.toml")).unwrap();
    let table = |name: &str| {
        let rest = manifest.split(&format!("[profile.{name}]")).nth(1).unwrap();
        rest.split("\n[").next().unwrap()
    };
    assert!(table("optimised").contains("inherits = \"release\"\nopt-level = 3\n"));
    for (setting, best) in [(".opt-level", 3), (".codegen-units", 1)] {
        let lowered = table("release.package").lines();
        for (package, _) in lowered.filter_map(|line| line.split_once(setting)) {
            let raised = format!("\n{package}{setting} = {best}\n");
            assert!(table("optimised.package").contains(&raised), "{raised}");
        }
    }
}
