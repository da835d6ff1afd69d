//! The commands in the README of `examples/reboot-permits`.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use folkmoot_e2e::{Cluster, Process, Signal, guest};
use folkmoot_test_needs::{Need, available};
use serde_json::Value;

use super::{Site, sees};
use crate::support::words;

const README: &str = include_str!("../../../../examples/reboot-permits/README.md");

/// Returns the scripts for the installation, for an upgrade, and for the time after a boot.
fn scripts() -> [String; 3] {
    let harmless = README.replace("systemctl reboot", "echo rebooting");
    let blocks = harmless.split("```sh\n").skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap().to_owned());
    let scripts: [String; 3] = blocks.collect::<Vec<_>>().try_into().unwrap();
    assert!(scripts[1].contains("&& echo rebooting &&"), "{scripts:?}");
    scripts
}

#[test]
fn a_permit_outlives_the_reboot_of_its_host() {
    if !available(Need::UtilLinux) {
        return;
    }
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let site = Site { cluster, cli };
    let (cli, [install, upgrade, after_boot]) = (&site.cli, scripts());
    let guests = guest("lock");
    fs::create_dir(site.file("target")).unwrap();
    symlink(guests.parent().unwrap(), site.file("target/guests")).unwrap();
    let script = "#!/bin/sh\necho \"$FOLKMOOT_REPLY\"\n[ $HOST != broken ]\n";
    site.write("upgrade.sh", script);
    fs::set_permissions(site.file("upgrade.sh"), fs::Permissions::from_mode(0o755)).unwrap();
    let _ = site.sh(&install).end().succeeded();

    // The first letter of a host is its zone.
    let on = |host: &str, script: &str| {
        site.sh(&format!("export HOST={host} ZONE={}; {script}", &host[..1]))
    };
    let reboots = |host: &str| {
        let process = on(host, &upgrade);
        sees(&process, "rebooting");
        process
    };
    let waits = |host: &str| {
        let process = on(host, &upgrade);
        process.note("a call that waits", |line| line.contains("the call waits"));
        process
    };
    let goes_down = |mut process: Process, signal| {
        let (sessions, pid) = (cli.ask(&["session", "list"]), process.id());
        let mut sessions = sessions.as_array().unwrap().iter();
        let session = sessions.find(|session| session["pid"] == pid);
        process.signal(signal);
        let _ = process.end();
        let session = session.expect("the session of the host")["id"].to_string();
        // This shortens the timeout, unless that has already passed.
        let ended = cli.run(&["session", "expire", "--now", &session]);
        assert!(ended.code == Some(0) || ended.error()["error"] == "unknown-session");
    };
    let boots = |host: &str| on(host, &after_boot).end().succeeded().json()["released"] == true;
    let holders = || {
        let host = |zone: &String| {
            let permit = cli.value(&format!("/reboots/holders/{zone}"));
            serde_json::from_str::<Value>(&permit).unwrap()["host"].clone()
        };
        Vec::from_iter(cli.children("/reboots/holders").iter().map(host))
    };

    let failed = on("broken", &upgrade).end();
    assert_eq!(failed.code, Some(1), "{failed}");
    assert_eq!(failed.json()["remaining_ms"], 1_800_000);
    assert!(!failed.stderr.contains("outcome"), "{failed}");
    assert!(holders().is_empty());
    let missing = r#"hold /reboots acquire {"host":"a1","zone":"a"} -- /no/such/program"#;
    assert_eq!(cli.run(&words(missing)).code, Some(127));
    assert!(holders().is_empty());

    goes_down(reboots("a1"), Signal::TERM);
    let a2 = waits("a2");
    goes_down(reboots("b1"), Signal::KILL);
    let c1 = waits("c1");
    assert_eq!(holders(), ["a1", "b1"]);
    assert!(boots("a1"));
    assert_eq!(holders(), ["a2", "b1"]);
    assert!(boots("b1"));
    assert_eq!(holders(), ["a2", "c1"]);
    for process in [a2, c1] {
        sees(&process, "rebooting");
        goes_down(process, Signal::TERM);
    }

    // A host that does not return in time loses its permit.
    let brief = r#"mount add /reboots reboot-permits --config {"at_most":3,"duration_ms":300}"#;
    cli.run_ok(&words(brief));
    for host in ["d1", "d2"] {
        let acquire = format!(r#"call /reboots acquire {{"host":"{host}","zone":"d"}}"#);
        cli.run_ok(&words(&acquire));
    }
    assert!(!boots("d1"));

    let no_grant = r#"hold /reboots release {"host":"d1","zone":"d"} -- true"#;
    cli.run(&words(no_grant))
        .failed(4, "bad-reply", "use `folkmoot call`");
    cli.run(&words("lock /reboots/d1 -- true")).failed(
        1,
        "bad-arguments",
        "folkmoot hold /reboots acquire",
    );
}
