//! Settings, options and inputs do not fail silently.

use std::fs;

use folkmoot_e2e::Cluster;

use crate::support::words;

#[test]
fn a_server_starts_with_settings_that_cannot_be_meant_and_reports_them() {
    let mut cluster = Cluster::init(1);
    let set = words("--set=backups.directory=~/b --set=audit.directory= --set=zookeeper.dump=true");
    cluster.start_server_with(1, &[&set[..], &["--never-started", "1"]].concat());
    let problem = cluster.wait_for_problem(1, "setting", true);
    let config = format!("--config={}", cluster.config(1).display());
    let mut check = vec![
        "cluster",
        "upgrade-check",
        "--present=none",
        config.as_str(),
    ];
    check.extend(set);
    let warnings = cluster.cli().run(&check).succeeded().stderr;
    for key in ["backups.directory", "audit.directory", "zookeeper.listen"] {
        assert!(problem.contains(key), "{problem}");
        assert!(warnings.contains(key), "{warnings}");
    }
}

#[test]
fn a_huge_input_is_refused_for_its_size() {
    let cluster = Cluster::start(1);
    let (cli, huge) = (cluster.cli(), cluster.folder().join("huge"));
    fs::File::create(&huge).unwrap().set_len(3 << 30).unwrap();
    for (command, exit, code) in [
        ("put /a --file", 1, "too-large"),
        ("txn", 1, "too-large"),
        ("plugin install", 1, "too-large"),
        ("import", 2, "configuration"),
        ("plugin replay lock", 2, "configuration"),
        ("get /a --context", 2, "configuration"),
        ("get /a --key", 2, "configuration"),
        ("cluster upgrade-check --config", 2, "configuration"),
    ] {
        let mut arguments = words(command);
        arguments.push(huge.to_str().unwrap());
        cli.run(&arguments)
            .failed(exit, code, "the input is too large");
    }
    let mut put = cli.command(&["put", "/a", "-"]);
    let ended = put.stdin(fs::File::open(&huge).unwrap()).output().unwrap();
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(error.contains("stdin: the input is too large"), "{error}");
}

#[test]
fn a_syntax_error_in_the_context_is_named() {
    let cluster = Cluster::start(1);
    let folder = cluster.folder();
    let other = folder.join("other.toml");
    fs::write(&other, "endpoints = oops").unwrap();
    let cli = cluster.cli().with("FOLKMOOT_CONTEXT", other);
    let whoami = cli.run(&["auth", "whoami", "--authority", folder.to_str().unwrap()]);
    let notes = whoami.succeeded().stderr;
    assert!(notes.contains("line 1 (endpoints)"), "{notes}");
    cli.run(&[
        "cluster",
        "end-wait",
        "--authority",
        folder.to_str().unwrap(),
    ])
    .failed(2, "configuration", "line 1 (endpoints)");

    fs::write(
        folder.join("other.toml"),
        "endpoints = []\nca = 'a'\nkey = 'b'",
    )
    .unwrap();
    cli.run(&["cluster", "status", "--authority", folder.to_str().unwrap()])
        .failed(2, "configuration", "has no endpoints");

    fs::write(folder.join("context.toml"), "endpoints = oops").unwrap();
    let mut arguments = words("certificate client --name app --out app --authority");
    arguments.push(folder.to_str().unwrap());
    cluster
        .cli()
        .run(&arguments)
        .failed(2, "configuration", "line 1 (endpoints)");
}

#[test]
fn an_option_states_the_range_that_the_cluster_takes() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let run = |line: String| cli.run(&words(&line));
    cli.run_ok(&words("partition create g --ranges 1"));
    for (option, min, max) in [
        ("partition configure g --offline-delay", 0.0, 86_400),
        ("partition configure g --prepare-timeout", 0.1, 86_400),
        ("partition configure g --revoke-timeout", 0.0, 86_400),
        ("partition configure g --min-residence", 0.0, 86_400),
        ("ls / --session-timeout", 1.0, 300),
    ] {
        let stated = format!("expected {min} to {max} seconds");
        run(format!("{option} 30d")).failed(2, "configuration", &stated);
        let exits = [max, max + 1].map(|seconds| run(format!("{option} {seconds}")).code);
        assert_eq!(exits, [Some(0), Some(1)], "{option}");
    }
    for (line, stated) in [
        ("member safe-to-stop g a --for 30d", "0 to 3600 s"),
        ("plugin shadow /a lock --seconds 30d", "0 to 600 s"),
        (
            "member join g --id a --restart-delay 30d -- true",
            "0 to 86400 s",
        ),
    ] {
        cli.run(&words(line)).failed(2, "configuration", stated);
    }
    let join = words("member join h --id a --restart-delay 2d -- true");
    let notes = cli.run(&join).succeeded().stderr;
    assert!(
        notes.contains("maximum of 86400") && !notes.contains("may wait"),
        "{notes}"
    );
}
