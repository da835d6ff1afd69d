//! Teams on one cluster: their rights, and the commands that change these.

mod diagnosis;
mod document;
mod revocation;
mod runbooks;
mod teams;

use folkmoot_e2e::{Cli, Cluster, Ran};

use crate::support::words;

const ADMIN: &str = "[role.admin]\nmembers = ['client']\nmanage = ['*']\n";
const TEAMS: &str = "
[role.pay]
members = ['pay/*']
manage = ['/teams/pay', 'group:pay.*', 'plugin:pay.*']

[role.shop]
members = ['shop/*']
manage = ['/teams/shop']
call = ['/teams/pay/locks', '/teams/pay/orders']
";

/// Writes a file into the home of the cluster's users.
fn write(cluster: &Cluster, file: &str, text: &str) {
    let file = cluster.folder().with_file_name(file);
    std::fs::write(file, text).unwrap();
}

/// Applies these roles together with that of the shared certificate.
pub(crate) fn apply(cluster: &Cluster, roles: &str) {
    write(cluster, "access.toml", &format!("{ADMIN}{roles}"));
    cluster.cli().run_ok(&["auth", "apply", "access.toml"]);
}

/// Issues a certificate into the directory `out`, and returns its user.
pub(crate) fn user(cluster: &Cluster, identity: &str, out: &str) -> Cli {
    let issue = ["certificate", "client", "--name", identity, "--out", out];
    cluster.cli().run_ok(&issue);
    let context = cluster.folder().with_file_name(out).join("context.toml");
    cluster.cli().with("FOLKMOOT_CONTEXT", context)
}

fn run(cli: &Cli, line: &str) -> Ran {
    cli.run(&words(line))
}

/// Runs commands that must succeed.
fn permitted(cli: &Cli, lines: &[&str]) {
    lines.iter().for_each(|line| cli.run_ok(&words(line)));
}

/// Runs commands that must be refused, each with the right that its error names.
fn denied(cli: &Cli, cases: &[(&str, &str)]) {
    for (line, needed) in cases {
        run(cli, line).failed(1, "access-denied", needed);
    }
}
