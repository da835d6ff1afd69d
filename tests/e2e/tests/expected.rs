//! A cluster reports the services that it has lost.

use folkmoot_e2e::{Cluster, wait_until};

use crate::support::{wait_for_services, words};

/// Starts a cluster whose last server makes backups, and waits until it has recorded that.
fn with_backups(servers: usize) -> Cluster {
    let cluster = Cluster::init(servers);
    cluster.configure(servers as u64, |config| {
        let backups = toml::toml! { directory = "backups" };
        config.insert("backups".to_owned(), backups.into());
    });
    let cluster = cluster.start_all();
    wait_for_services(&cluster.cli(), 1);
    cluster.wait_for_agreement();
    cluster
}

#[test]
fn a_restored_cluster_lacks_its_backups_until_they_are_retired() {
    let former = with_backups(1);
    let file = former.folder().join("today.backup").display().to_string();
    former.cli().run_ok(&["backup", "create", &file]);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let restored = Cluster::restore_in(folder, 1, &file).start_all();
    let message = restored.wait_for_problem(1, "lost-service", true);
    assert!(
        message.contains("`folkmoot cluster retire backups`"),
        "{message}"
    );
    restored.cli().run_ok(&words("cluster retire backups"));
    restored.wait_for_problem(1, "lost-service", false);
}

#[test]
fn taking_the_last_maker_of_backups_warns_even_if_it_is_down() {
    let mut cluster = with_backups(3);
    cluster.kill(3);
    cluster.leader_of(2);
    let warns = |command: &str| {
        let ran = cluster.cli().run(&words(command)).succeeded();
        ran.stderr.contains("makes backups")
    };
    let address = folkmoot_e2e::Address::free();
    assert!(warns(&format!("cluster replace 3 {address}")));
    assert!(!warns("cluster remove 4"));
    assert!(warns("cluster remove 3"));
}

#[test]
fn the_status_names_the_one_server_that_has_restarted_without_its_port() {
    let mut cluster = Cluster::init(3);
    let _ = cluster.serve_zookeeper();
    let mut cluster = cluster.start_all();
    wait_for_services(&cluster.cli(), 3);
    cluster.kill(2);
    cluster.configure(2, |config| drop(config.remove("zookeeper")));
    cluster.start_server(2);
    let loss = "the ZooKeeper port is on 2 of formerly 3 servers, and not on server 2:";
    let status = || cluster.cli().run(&words("cluster status --timeout 1"));
    let is_named = || status().stdout.contains(loss).then_some(());
    wait_until(loss, is_named, || status().to_string());
}

#[test]
fn backups_that_were_added_after_the_start_need_a_restart() {
    let mut cluster = Cluster::start(1);
    cluster.configure(1, |config| {
        let backups = toml::toml! { directory = "backups" };
        config.insert("backups".to_owned(), backups.into());
    });
    let message = cluster.wait_for_problem(1, "setting", true);
    assert!(message.contains("[backups]: restart it"), "{message}");
    let _ = cluster.stop(1);
    cluster.start_server(1);
    wait_for_services(&cluster.cli(), 1);
    let status = cluster.cli().ask(&words("cluster status"));
    assert!(status[0]["classes"]["setting"].is_null(), "{status}");
}

#[test]
fn backups_that_are_lost_during_a_hold_at_level_3_stay_a_problem_after_it() {
    let mut cluster = Cluster::init(1).created_by_earlier_release();
    cluster.set_environment(1, vec![("FOLKMOOT_FEATURE_LEVEL_MAX", "3".into())]);
    cluster.configure(1, |config| {
        let backups = toml::toml! { directory = "backups" };
        config.insert("backups".to_owned(), backups.into());
    });
    let mut cluster = cluster.start_all();
    let file = cluster.data(1).join("expected-services");
    wait_until("the file", || file.exists().then_some(()), String::new);
    cluster.configure(1, |config| drop(config.remove("backups")));
    for level in [3, 4] {
        let _ = cluster.stop(1);
        let hold = ("FOLKMOOT_FEATURE_LEVEL_MAX", level.to_string().into());
        cluster.set_environment(1, vec![hold]);
        cluster.start_server(1);
        cluster.leader();
        let status = || cluster.cli().ask(&words("cluster status"));
        let reached = || (status()[0]["feature_level"] == level).then_some(());
        wait_until("the feature level", reached, || status().to_string());
        let message = cluster.wait_for_problem(1, "lost-service", true);
        assert!(message.contains("had [backups]"), "{message}");
    }
    std::fs::remove_file(&file).unwrap();
    cluster.wait_for_problem(1, "lost-service", false);
    assert!(!file.exists());
}
