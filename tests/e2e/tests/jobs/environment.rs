//! The world that a job sees: its variables, its cluster, and the state of its process.

use serde_json::{Value, json};

use super::*;

#[test]
fn a_job_starts_in_the_state_of_its_wrapper() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let probes = [
        "grep -E '^(Sig(Blk|Ign)|NoNewPrivs|NSpid.*[0-9]\\s)' /proc/self/status",
        "ls /proc/self/fd",
    ];
    let states = [
        "env",
        "env --ignore-signal=PIPE,CHLD,HUP --block-signal=USR1,TERM",
    ];
    for (state, probe) in states
        .iter()
        .flat_map(|state| probes.map(|probe| (state, probe)))
    {
        let run = |wrapper: &str| {
            let line = format!("exec {state} {wrapper} {probe} <&- 7</dev/null");
            site.sh(&line).end().succeeded().stdout
        };
        assert_eq!(run("folkmoot lock /locks/a --"), run(""), "{state} {probe}");
    }
}

#[test]
fn a_job_gets_the_reply_and_the_cluster() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let ran = site.wrap(
        "lock /locks/a",
        r#"echo "[$FOLKMOOT_REPLY, $FOLKMOOT_FENCING_TOKEN]""#,
    );
    let printed: Value = ran.end().succeeded().json();
    assert_eq!(
        printed[0],
        json!({"guard": "holders/a", "token": printed[1]})
    );

    // Relative paths, and variables that lead elsewhere.
    site.cli.run_ok(&["create", "/guarded"]);
    let context = folkmoot_client::Context::load(Some(&site.cluster.folder().join("context.toml")));
    let context = context.unwrap();
    let relative = |file: &PathBuf| {
        file.strip_prefix(site.file(""))
            .unwrap()
            .display()
            .to_string()
    };
    let files = [&context.ca, &context.certificate, &context.key].map(relative);
    let [ca, certificate, key] = &files;
    let endpoint = site.cluster.endpoint(1);
    let file = relative(&site.cluster.folder().join("context.toml"));
    std::fs::create_dir_all(site.file(".config")).unwrap();
    std::os::unix::fs::symlink(site.cluster.folder(), site.file(".config/folkmoot")).unwrap();
    site.write(
        "job",
        r#"cd /; HOME=/none folkmoot set /guarded 1 --guard "$FOLKMOOT_GUARD""#,
    );
    for folkmoot in [
        format!("FOLKMOOT_CONTEXT=none folkmoot --context {file}"),
        format!("FOLKMOOT_CONTEXT={file} folkmoot"),
        "env -u FOLKMOOT_CONTEXT folkmoot".to_owned(),
        format!(
            "FOLKMOOT_CONTEXT=none FOLKMOOT_ENDPOINTS=none FOLKMOOT_KEY=none folkmoot \
             --endpoints {endpoint} --ca {ca} --certificate {certificate} --key {key}"
        ),
    ] {
        for command in ["lock /locks/a", "member join g --id a"] {
            let line = format!("{folkmoot} {command} -- sh job");
            let _ = site.sh(&line).end().succeeded();
        }
    }

    a_nested_lock_does_not_wait_for_itself(&site);

    let delete = r#"folkmoot delete "${FOLKMOOT_GUARD%=*}" >/dev/null"#;
    let ran = site.wrap("lock /locks/deleted", delete).end();
    assert_eq!(ran.code, Some(75), "{ran}");
    assert_eq!(ran.error()["error"], "grant-lost", "{ran}");
}

fn a_nested_lock_does_not_wait_for_itself(site: &Site) {
    let inner = "folkmoot --output json lock /locks/a";
    let nested = format!("folkmoot lock /locks/b -- {inner} -- true");
    let ran = site.wrap("lock /locks/a", &nested).end();
    ran.failed(75, "held", "would wait for itself");
    let readers = site.wrap(
        "lock /locks/a --shared",
        &format!("{inner} --shared -- true"),
    );
    let _ = readers.end().succeeded();

    // A copy of the environment can outlive the grant.
    let saved = site.wrap("lock /locks/a", "export -p > saved").end();
    let _ = saved.succeeded();
    let _ = site
        .sh(&format!(". ./saved; {inner} -- true"))
        .end()
        .succeeded();
}
