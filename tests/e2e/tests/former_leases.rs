//! The wait of a restored cluster for the leases of the former one.

use std::fs;

use chrono::{DateTime, Utc};
use folkmoot_e2e::{Cluster, wait_until};

use crate::support::{wait_for_archive, words};

#[test]
fn r73_a_restored_cluster_shows_its_wait_until_an_operator_ends_it() {
    let mut former = Cluster::start(1);
    former.cli().run_ok(&words("backup create saved"));
    let _ = former.stop(1);
    let authority = former.folder().to_string_lossy().into_owned();
    let backup = former.folder().with_file_name("saved");
    let (home, options) = (tempfile::tempdir().unwrap(), ["--authority", &authority]);
    let mut cluster =
        Cluster::restore_with(home, 1, &backup.to_string_lossy(), &options).start_all();
    let cli = cluster.cli();
    let status = || cli.run(&words("cluster status")).stdout;
    let is_shown = || status().contains("grants no locks for another");
    wait_until("the problem", || is_shown().then_some(()), status);

    // Installations do not wait.
    cli.run_ok(&words("mount add /locks lock"));
    for command in [
        "--timeout 2 call /locks acquire {}",
        "create --ephemeral /own x --timeout 2",
    ] {
        let ended = cli.run(&words(command));
        ended.failed(1, "former-leases", "may still hold locks");
    }
    let commands = [
        "lock /locks/a -- true",
        r#"--timeout 60 call /locks acquire {"name":"b"}"#,
        "create --ephemeral /own x",
    ];
    let [lock, call, create] = commands.map(|command| cli.start(&words(command)));
    for process in [&lock, &call, &create] {
        process.note("its wait", |line| {
            line.starts_with("waiting: ") && line.contains("this cluster has replaced")
        });
    }
    cli.run_ok(&words("cluster end-wait"));
    create.line("its node", |line| line.contains("/own"));
    assert_eq!([lock.end().code, call.end().code], [Some(0); 2]);

    // The checkpoint still has the wait, and only the log has its end.
    drop(create);
    let _ = cluster.kill(1);
    cluster.start_server(1);
    cli.run_ok(&words("create /after"));
    let log = cluster.stop(1).stderr;
    assert!(!log.contains("grants no locks for another"), "{log}");
}

#[test]
fn r73_a_restore_knows_the_gateways_timeout_and_waits_under_a_new_ca_only_if_asked() {
    let mut former = Cluster::init(1);
    let _ = former.serve_zookeeper();
    let file = former.server_folder(1).join("server.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text + "timeout_max_ms = 600000\n").unwrap();
    let former = former.start_all();
    let cli = former.cli();
    let record = || cli.run(&words("get /folkmoot/cluster")).stdout;
    wait_until(
        "the record",
        || record().contains("600000").then_some(()),
        record,
    );
    cli.run_ok(&words("backup create saved"));
    for (out, option, seconds, waits) in [
        ("quick", "", 660_i64, false),
        ("safe", " --wait-for-leases", 660, true),
        ("stated", " --former-session-timeout 30s", 33, true),
    ] {
        let before = Utc::now().timestamp();
        let command = format!("restore saved --servers 1=127.0.0.1:1/2 --out {out}{option}");
        let report = cli.ask(&words(&command));
        assert_eq!(report["former_leases_seconds"], seconds);
        assert_eq!(report["waits_for_leases"], waits);
        let end = DateTime::parse_from_rfc3339(report["former_leases_end"].as_str().unwrap());
        assert!(end.unwrap().timestamp() > before + seconds, "{report}");
        for name in ["bootstrap.json", "server-1/bootstrap.json"] {
            let file = former.folder().with_file_name(out).join(name);
            assert_eq!(
                fs::read_to_string(file).unwrap().contains("grants_from"),
                waits
            );
        }
    }
}

#[test]
fn r73_a_restore_of_an_earlier_moment_waits_for_a_timeout_that_was_raised_later() {
    let former = Cluster::init(1);
    former.configure(1, |config| {
        let backups = toml::toml! {
            directory = "backups"
            log_every_ms = 3600000
        };
        config.insert("backups".to_owned(), backups.into());
    });
    let former = former.start_all();
    let cli = former.cli();
    let backups = former
        .server_folder(1)
        .join("backups")
        .display()
        .to_string();
    let write = |path: &str| cli.ask(&["create", path, "x"])["zxid"].as_u64().unwrap();
    wait_for_archive(&cli, &backups, 0);
    let before = write("/before");
    cli.run_ok(&words("backup create early"));
    cli.run_ok(&words("cluster raise-limit session_timeout_max_ms 600s"));
    let raised = cli.ask(&words("stat /folkmoot/limits"));
    wait_for_archive(&cli, &backups, raised["mzxid"].as_u64().unwrap());
    let command =
        format!("restore {backups} --to-zxid {before} --servers 1=127.0.0.1:1/2 --out new");
    let report = cli.ask(&words(&command));
    assert_eq!(report["former_leases_seconds"], 660);
    assert_eq!(report["assumed_session_timeout_ms"], 600_000);
    let text = cli.text(&words("restore early --servers 1=127.0.0.1:1/2 --out old"));
    assert!(text.contains("timeouts of at most 300 s"), "{text}");
}
