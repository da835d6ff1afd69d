//! Data directories on which c9ed6cbd panics at each start, because the usage of a quota is too low.

use folkmoot_e2e::{Cli, Cluster, wait_until};
use folkmoot_released::{Opened, Release};

fn release() -> Release {
    Release::named("c9ed6cbd-quota-drift")
}

/// Checks the nodes and the usages after the deletion at which the release has stopped.
fn check_contents(cli: &Cli) {
    let is_deleted = || (cli.children("/shop") == ["kept"]).then_some(());
    wait_until("the deletion", is_deleted, String::new);
    let usages = cli.ask(&["quota", "list"]);
    for team in ["pay", "shop"] {
        let (path, value) = (format!("/{team}/kept"), format!("of {team}"));
        assert_eq!(cli.value(&path), value);
        // Two nodes are all that is left, and each counts 160 bytes more.
        let bytes = 2 * 160 + 1 + team.len() + path.len() + value.len();
        assert_eq!(usages["quotas"][team]["bytes"]["used"], bytes, "{usages}");
    }
}

#[test]
fn a_leader_that_has_panicked_at_each_start_opens_whole() {
    let opened = Opened::start_in(&release(), release().unpack().unwrap()).unwrap();
    check_contents(&opened.cli());
}

#[test]
fn a_follower_that_has_panicked_at_a_committed_entry_is_rescued_whole() {
    let folder = release().unpack().unwrap();
    let rescue = [
        "backup",
        "rescue",
        "--config",
        "three/server-1/server.toml",
        "rescued.backup",
    ];
    Cli::at_home(folder.path()).run_ok(&rescue);
    let cluster = Cluster::restore_in(folder, 1, "rescued.backup").start_all();
    check_contents(&cluster.cli());
}
