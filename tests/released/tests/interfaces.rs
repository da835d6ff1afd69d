//! Checks the command lines, requests and chart values of a release.

use folkmoot_e2e::release::root;
use folkmoot_released::{Release, chart, script};
use folkmoot_test_needs::{Need, available};

/// Runs a script on a new cluster of this many servers.
pub(crate) fn check_script(release: &Release, name: &str, servers: usize) {
    let cluster = release.new_cluster(servers).unwrap();
    script::check(&release.file(name), &release.operator(&cluster)).unwrap();
}

pub(crate) fn check_chart(release: &Release) {
    if available(Need::Helm) {
        chart::check(&release.file("chart"), &root().join("deploy/chart")).unwrap();
    }
}
