//! The table of checks.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(super) struct Check {
    pub(super) name: &'static str,
    /// The time limit of one part, including its builds.
    pub(super) limit: Duration,
    /// The earlier checks whose files this one uses.
    pub(super) needs: &'static [&'static str],
    /// Commands of `bash`, which must write no tracked file. `$out` is the directory of the results.
    pub(super) script: &'static str,
    /// The number of times that the script must pass.
    pub(super) parts: usize,
}

pub(super) const fn check(
    name: &'static str,
    minutes: u64,
    needs: &'static [&'static str],
    script: &'static str,
) -> Check {
    Check {
        name,
        limit: Duration::from_mins(minutes),
        needs,
        script,
        parts: 1,
    }
}

/// The quick checks come first. `long` includes the mutants, and `soak` covers `sim run`.
#[rustfmt::skip]
pub(super) const CHECKS: &[Check] = &[
    check("tools", 30, &[], ".ci/run tools"),
    check("deny", 10, &[], "cargo deny check"),
    check("api", 60, &[], "cargo xtask api"),
    // Later builds can replace cargo's file.
    check("build", 90, &[], r#"cargo build --release --package folkmoot
        install "$out/../../release/folkmoot" "$out"
        "$out/folkmoot" --version"#),
    check("typescript", 45, &["tools", "build"], r#".ci/check-generated "$out/folkmoot" --typescript"#),
    check("dashboard", 45, &["tools", "build"], r#"FOLKMOOT_PROGRAM="$out/folkmoot" cargo xtask dashboard --scale"#),
    check("schemathesis", 45, &[], "cargo xtask schemathesis"),
    check("headlines", 45, &["tools", "build"], r#"cargo xtask chaos --headlines --folkmoot "$out/folkmoot""#),
    check("fuzz", 45, &[], r#"tests/fuzz/run 60 "$out""#),
    check("remedies", 60, &[], "cargo run --release --package folkmoot-sim -- slow-disks --seeds 0..48 --remedies"),
    check("conformance", 60, &["tools"], "cargo xtask conformance"),
    check("wrong-clients", 60, &["tools"], "cargo xtask conformance --wrong"),
    check("upgrade", 90, &["tools"], "cargo xtask upgrade"),
    check("compat", 90, &[], "cargo xtask compat"),
    check("answers", 60, &["build", "compat"], r#"cargo xtask compare --answers 100000 \
        --zookeeper "${ZOOKEEPER_3_9:-$out/../../compat/trips/zookeeper-3.9}" --folkmoot "$out/folkmoot""#),
    // The packages and the page on performance use this program. In the workflow, each of their two jobs
    // trains its own, so these differ.
    check("release", 180, &[], r#"cargo xtask release
        install -D "$out/../../profile-guided/folkmoot" "$out/release/folkmoot"
        "$out/release/folkmoot" --version"#),
    // These two take turns, because both write `target/package`.
    check("package", 120, &["tools", "release"], r#"exec 9>"$out/../package-directory.lock"; flock 9
        cargo xtask package --program "$out/release/folkmoot" 9>&-
        cargo xtask package --check 9>&-"#),
    check("kubernetes", 120, &["tools", "release"], r#"flock --close "$out/../package-directory.lock" \
        cargo xtask kubernetes --program "$out/release/folkmoot""#),
    check("alerts", 60, &["tools", "build"], r#"cargo xtask chaos --alerts --folkmoot "$out/folkmoot""#),
    check("chaos", 75, &["tools", "build"], r#"cargo xtask chaos --runs 10 --folkmoot "$out/folkmoot""#),
    check("storm", 90, &["build"], r#"cargo xtask compare --only storm --repeats 1 \
        --fleets current:4500,released:4500,gateway:4500 --folkmoot "$out/folkmoot""#),
    check("disks", 90, &["build"], r#"cargo xtask compare --only disks --folkmoot "$out/folkmoot""#),
    check("networks", 90, &["build", "compat"], r#"cargo xtask compare --only networks \
        --zookeeper "${ZOOKEEPER_3_9:-$out/../../compat/trips/zookeeper-3.9}" --folkmoot "$out/folkmoot""#),
    check("worlds", 60, &["tools"], ".ci/run worlds"),
    check("ci", 150, &["tools"], ".ci/run"),
    check("long", 150, &["tools"], ".ci/run long"),
    check("compare", 150, &["tools", "build", "compat", "release"], r#"cargo xtask compare --minutes 110 \
        --zookeeper "${ZOOKEEPER_3_9:-$out/../../compat/trips/zookeeper-3.9}" \
        --save "$out/performance.json" --folkmoot "$out/release/folkmoot""#),
    check("endurance", 150, &["tools", "build"], r#"mkdir -p "$out/endurance"
        cargo xtask chaos --endurance "$out/endurance" --folkmoot "$out/folkmoot""#),
    // A world lasts a minute, so these are 200 hours. `--hours` exceeds the limit, so no part passes with fewer worlds.
    Check { parts: 20, ..check("soak", 90, &[], "cargo xtask soak --worlds 600 --hours 2") },
];
