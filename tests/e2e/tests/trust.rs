//! The CAs that servers trust, and the clients that a restart would lock out (rule R81).

use std::fs;
use std::path::Path;

use folkmoot_e2e::{Cli, Cluster, Process, wait_until};
use serde_json::Value;

use crate::support::{start_script, words};

fn authority(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.folder().join("ca.pem")).unwrap()
}

fn trust(folder: &Path, authorities: &str) {
    fs::write(folder.join("ca.pem"), authorities).unwrap();
}

/// Returns the numbers of the CAs of each server's port for clients, and of its clients' issuers.
fn reported(cli: &Cli) -> Vec<[usize; 2]> {
    let status = cli.ask(&words("cluster status"));
    let counts = |server: &Value| {
        let ports = server["trust"].as_array().unwrap();
        let port = ports.iter().find(|it| it["port"] == "client").unwrap();
        ["authorities", "issuers"].map(|key| port[key].as_array().unwrap().len())
    };
    status.as_array().unwrap().iter().map(counts).collect()
}

#[test]
fn r81_a_server_that_trusts_another_ca_is_a_problem_but_forbids_no_stop() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let own = authority(&cluster);
    let retired = authority(&Cluster::init(1));
    trust(&cluster.server_folder(2), &format!("{own}{retired}"));

    let message = cluster.wait_for_problem(2, "trust", true);
    assert!(message.contains("servers 1, 3 do not"), "{message}");
    let authorities = reported(&cli).into_iter().map(|[trusted, _]| trusted);
    assert_eq!(Vec::from_iter(authorities), [1, 2, 1]);
    let status = cli.run(&words("cluster status --require-healthy"));
    assert_eq!(status.code, Some(1));
    assert!(status.stderr.contains("the same CAs"), "{status}");
    cli.run_ok(&words("cluster upgrade-check"));

    trust(&cluster.server_folder(2), &own);
    cluster.wait_for_problem(2, "trust", false);
}

/// Runs a job under a lock, with a certificate of its own.
fn start_job(cluster: &Cluster, name: &str, authorities: &str) -> Process {
    let out = cluster.folder().join(name);
    let issue = format!("certificate client --name {name} --out {}", out.display());
    cluster.cli().run_ok(&words(&issue));
    trust(&out, authorities);
    let cli = Cli::at_home(&out).with("FOLKMOOT_CONTEXT", out.join("context.toml"));
    let lock = format!("lock /locks/{name}");
    let job = start_script(&cli, &lock, "echo begun; exec sleep 600");
    job.line("the job", |line| line == "begun");
    job
}

#[test]
fn r81_a_restart_names_the_client_that_has_missed_a_change_of_the_ca() {
    let cluster = Cluster::init(1);
    let new = Cluster::init(1);
    let both = authority(&cluster) + &authority(&new);
    trust(&cluster.server_folder(1), &both);
    trust(&cluster.folder(), &both);
    let mut cluster = cluster.start_all();
    let cli = cluster.cli();
    let anyone = "role.all = { members = ['client', 'renewed', 'forgotten'], manage = ['*'] }";
    let document = cluster.folder().join("access.toml");
    fs::write(&document, anyone).unwrap();
    cli.run_ok(&["auth", "apply", &document.to_string_lossy()]);
    let mut renewed = start_job(&cluster, "renewed", &both);
    let mut forgotten = start_job(&cluster, "forgotten", &both);

    let signer = format!("--authority {}", new.folder().display());
    cli.run_ok(&words(&format!("cluster rotate-certificates {signer}")));
    let out = new.folder().join("renewed");
    let issue = format!("certificate client --name renewed --out {}", out.display());
    cli.run_ok(&words(&format!("{issue} {signer}")));
    for file in ["client.pem", "client.key"] {
        fs::copy(out.join(file), cluster.folder().join("renewed").join(file)).unwrap();
        fs::copy(new.folder().join(file), cluster.folder().join(file)).unwrap();
    }
    let has_issuer = || (reported(&cli)[0][1] > 0).then_some(());
    wait_until("the issuer of the jobs", has_issuer, String::new);
    trust(&cluster.server_folder(1), &authority(&new));

    // The job with new files moves to a new connection by itself.
    let only_forgotten = || {
        let message = cluster.wait_for_problem(1, "lock-out", true);
        message.contains("(forgotten at 127.0.0.1)").then_some(())
    };
    wait_until("only the forgotten job", only_forgotten, String::new);
    assert_eq!(reported(&cli), [[1, 2]]);
    cli.run(&words("cluster upgrade-check"))
        .failed(1, "not-ready", "forgotten at 127.0.0.1");
    assert!(!forgotten.has_ended());

    let _ = cluster.stop(1);
    cluster.start_server(1);
    wait_until(
        "the end of the job",
        || forgotten.has_ended().then_some(()),
        String::new,
    );
    assert!(!renewed.has_ended());
}

#[test]
fn r81_the_operator_can_accept_a_lock_out() {
    let cluster = Cluster::init(3);
    let leaked = Cluster::init(1);
    let own = authority(&cluster);
    let both = format!("{own}{}", authority(&leaked));
    (1..=3).for_each(|id| trust(&cluster.server_folder(id), &both));
    let cluster = cluster.start_all();
    let thief = (cluster.cli_of(2))
        .with("FOLKMOOT_CERTIFICATE", leaked.folder().join("client.pem"))
        .with("FOLKMOOT_KEY", leaked.folder().join("client.key"));
    let job = start_script(&thief, "lock /locks/a", "echo begun; exec sleep 600");
    job.line("the job", |line| line == "begun");
    for id in [1, 3] {
        trust(&cluster.server_folder(id), &own);
    }
    // The second server still accepts the client, but no other one would during its restart.
    cluster.wait_for_problem(2, "lock-out", true);
    let cli = cluster.cli();
    let refused = cli.run(&words("cluster upgrade-check"));
    refused.failed(1, "not-ready", "--lock-out-clients");
    refused.failed(1, "not-ready", "client at 127.0.0.1");
    let accepted = cli.run(&words("cluster upgrade-check --lock-out-clients"));
    assert!(accepted.succeeded().stderr.contains("client at 127.0.0.1"));
}
