//! Settings, options and inputs do not fail silently.

use std::fs;

use folkmoot_e2e::Cluster;

use crate::support::words;

#[test]
fn a_server_starts_with_settings_that_cannot_be_meant_and_reports_them() {
    let mut cluster = Cluster::init(1);
    let set = words("--set=backups.directory=~/b --set=audit.directory= --set=zookeeper.dump=true");
    cluster.start_server_with(1, &set);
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
    let cluster = Cluster::init(1);
    let folder = cluster.folder();
    fs::write(folder.join("context.toml"), "endpoints = oops").unwrap();
    let mut arguments = words("certificate client --name app --out app --authority");
    arguments.push(folder.to_str().unwrap());
    cluster
        .cli()
        .run(&arguments)
        .failed(2, "configuration", "line 1 (endpoints)");
}
