//! The procedures of the manual, under the access document that its page on security ends with.

use std::fs;

use folkmoot_e2e::{Cli, Cluster, wait_until};

use super::{denied, permitted, run, user, write};

const PAGE: &str = include_str!("../../../../docs/operate/security.md");

fn document() -> String {
    let blocks = PAGE.split("```toml\n").skip(1);
    blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect()
}

/// Puts a new certificate of an administrator into the context of the cluster.
fn become_administrator(cluster: &Cluster) {
    let (_, folder) = (user(cluster, "ops/ann", "ann"), cluster.folder());
    for file in ["client.pem", "client.key"] {
        fs::copy(folder.with_file_name("ann").join(file), folder.join(file)).unwrap();
    }
}

fn wait_for_success(cli: &Cli, line: &str) {
    let succeeded = || (run(cli, line).code == Some(0)).then_some(());
    wait_until(line, succeeded, || run(cli, line).to_string());
}

#[test]
fn the_runbooks_work_without_a_role_for_the_shared_certificate() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    write(&cluster, "access.toml", &document());
    permitted(
        &cli,
        &[
            "certificate client --out shared",
            "auth apply access.toml --authority cluster",
        ],
    );
    let shared = cli.clone().with("FOLKMOOT_CONTEXT", "shared/context.toml");
    become_administrator(&cluster);
    cluster.wait_for_agreement();
    let refused = run(&shared, "cluster status");
    assert!(
        refused.code == Some(1) && refused.stderr.contains("--authority"),
        "{refused}"
    );
    wait_for_success(&shared, "cluster upgrade-check --authority cluster");
    permitted(
        &cli,
        &[
            "create /pay",
            "cluster rotate-certificates --authority cluster",
        ],
    );

    let lost = cluster.leader() % 3 + 1;
    let _ = cluster.stop(lost);
    let rebuild = format!("rebuild --config cluster/server-{lost}/server.toml --only-files");
    denied(&shared, &[(&rebuild, "no role")]);
    permitted(&shared, &[&format!("{rebuild} --authority cluster")]);
    cluster.start_server(lost);
    wait_for_success(&cli, "cluster upgrade-check");

    let new = cluster.add_server(&[
        "cluster",
        "replace",
        &lost.to_string(),
        "--authority",
        "cluster",
    ]);
    cluster.wait_for_voters(&Vec::from_iter((1..=new).filter(|id| *id != lost)));
    let _ = cluster.ended(lost);
    permitted(&cli, &["backup create today.backup"]);

    for id in cluster.running() {
        cluster.kill(id);
    }
    permitted(
        &cli,
        &[&format!(
            "backup rescue --config cluster/server-{new}/server.toml rescued"
        )],
    );
    let backup = cluster.folder().with_file_name("rescued");
    let (home, small) = (tempfile::tempdir().unwrap(), ["--segment-bytes", "8MiB"]);
    let mut restored = Cluster::restore_with(home, 1, &backup.to_string_lossy(), &small);
    restored.start_server(1);
    wait_for_success(&restored.cli(), "cluster status --authority cluster");
    permitted(&user(&restored, "pay/api", "api"), &["get /pay"]);
    denied(&restored.cli(), &[("get /pay", "no role")]);
}
