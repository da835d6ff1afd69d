//! Settings, options and inputs do not fail silently.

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
