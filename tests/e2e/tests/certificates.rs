//! Named certificates and tokens in the command line, and the rights of control requests (rule R54).

use std::fs;

use folkmoot_client::{CalledPlugin, ContextChoice, cluster_status};
use folkmoot_e2e::{Address, Cli, Cluster, wait_until};
use serde_json::Value;

use crate::support::{cluster_with, runtime, words};

const DOCUMENT: &str = r#"
role.admin = { members = ["admin"], manage = ["*"] }
role.ops = { members = ["ops"], manage = ["cluster:servers"], read = ["cluster:backups"] }
role.pay = { members = ["pay/*"], manage = ["/pay"] }
"#;

/// Returns a command line that uses the directory of a new certificate.
fn named(cluster: &Cluster, name: &str) -> Cli {
    let out = cluster.folder().join(name);
    let issue = format!(
        "certificate client --name {name} --valid-for 90d --out {}",
        out.display()
    );
    cluster.cli().run_ok(&words(&issue));
    assert!(!out.join("ca.key").exists());
    Cli::at_home(&out).with("FOLKMOOT_CONTEXT", out.join("context.toml"))
}

/// Applies a document without a role for `client`. Returns the command line of `admin`.
fn apply(cluster: &Cluster) -> Cli {
    let file = cluster.folder().join("access.toml");
    let (admin, path) = (named(cluster, "admin"), file.to_string_lossy());
    fs::write(
        &file,
        DOCUMENT.replace(r#"["admin"]"#, r#"["admin", "client"]"#),
    )
    .unwrap();
    cluster.cli().run_ok(&["auth", "apply", &path]);
    fs::write(&file, DOCUMENT).unwrap();
    admin.run_ok(&["auth", "apply", &path]);
    admin
}

#[test]
fn r54_control_requests_need_their_rights_and_refusals_are_logged() {
    let mut cluster = Cluster::start(1);
    let admin = apply(&cluster);
    let (pay, ops) = (named(&cluster, "pay/api"), named(&cluster, "ops"));
    let authority = cluster.folder().display().to_string();
    let rotate = format!("cluster rotate-certificates --authority {authority}");
    let (servers, backups) = (
        "needs manage on cluster:servers",
        "needs read on cluster:backups",
    );
    for (command, needed) in [
        ("cluster remove 1", servers),
        (&rotate, servers),
        ("backup create state.backup", backups),
        ("get /other", "needs read on /other"),
    ] {
        pay.run(&words(command))
            .failed(1, "access-denied", &format!("pay/api {needed}"));
        let shared = cluster.cli().run(&words(command));
        shared.failed(1, "access-denied", "client has no role");
    }
    let status = ["cluster", "status"];
    cluster
        .cli()
        .run(&status)
        .failed(1, "access-denied", "client has no role");
    pay.run_ok(&status);
    ops.run_ok(&words(&rotate));
    ops.run_ok(&["backup", "create", "state.backup"]);

    let issued = admin.ask(&["auth", "token", "pay/ann", "--valid-for", "1h"]);
    let (token, file) = (
        issued["token"].as_str().unwrap(),
        cluster.folder().join("ann.token"),
    );
    fs::write(&file, format!("{token}\r\n")).unwrap();
    let alone = Cli::at_home(&cluster.folder())
        .with("FOLKMOOT_ENDPOINTS", cluster.endpoint(1))
        .with("FOLKMOOT_CA", cluster.folder().join("ca.pem"));
    for ann in [
        alone.clone().with("FOLKMOOT_TOKEN", token),
        alone.with("FOLKMOOT_KEY", &file),
        cluster.cli().with("FOLKMOOT_TOKEN", token),
    ] {
        let ran = ann.run(&["auth", "whoami", "-vv"]).succeeded();
        assert_eq!(ran.json()["identity"], "pay/ann");
        assert!(!ran.to_string().contains(token));
    }

    let log = cluster.stop(1).stderr;
    for (line, identity) in [
        ("refused a connection", "client"),
        ("refused a control request", "pay/api"),
        ("refused a read", "pay/api"),
        ("sent a backup", "ops"),
        ("replaced the certificate", "ops"),
    ] {
        let field = format!("identity={identity:?}");
        let is_it = |logged: &str| logged.contains(line) && logged.contains(&field);
        assert!(log.lines().any(is_it), "no {line:?} with {field} in {log}");
    }
    assert!(!log.contains(token));
}

#[test]
fn r54_a_join_token_reaches_only_its_own_secret() {
    let cluster = Cluster::start(1);
    apply(&cluster);
    let (ops, folder) = (named(&cluster, "ops"), cluster.folder());
    let add = || {
        let (to, authority) = (Address::free(), folder.display());
        ops.run_ok(&words(&format!(
            "cluster add {to} --observer --authority {authority}"
        )));
    };
    add();
    add();
    let token = fs::read_to_string(folder.join("ops/server-2.join")).unwrap();
    let token: Value = serde_json::from_str(&token).unwrap();
    let file = folder.join("join.pem");
    let parts = ["client_certificate", "client_key"].map(|part| token[part].as_str().unwrap());
    fs::write(&file, parts.concat()).unwrap();
    let join = cluster
        .cli()
        .with("FOLKMOOT_CERTIFICATE", &file)
        .with("FOLKMOOT_KEY", &file);
    for command in [
        "get /folkmoot-join-3",
        "delete /folkmoot-join-3",
        "cluster status",
    ] {
        join.run(&words(command))
            .failed(1, "access-denied", "join:2 needs");
    }
    ops.run_ok(&["join", "server-2.join", "--only-files"]);
    ops.run_ok(&["cluster", "remove", "3"]);
    assert!(
        ops.children("/")
            .iter()
            .all(|name| !name.starts_with("folkmoot-join"))
    );
}

#[test]
fn r54_the_status_shows_only_the_mounts_that_an_identity_reads() {
    let cluster = cluster_with(&[("counter", "/pay"), ("counter", "/other")]);
    let admin = apply(&cluster);
    named(&cluster, "pay/api");
    for mount in ["/pay", "/other"] {
        admin.run_ok(&["call", mount, "add", r#"{"amount": 1}"#]);
    }
    let mounts = |name: &str| {
        let choice = ContextChoice {
            context: Some(cluster.folder().join(name).join("context.toml")),
            ..ContextChoice::default()
        };
        let mut all = runtime()
            .block_on(cluster_status(choice.resolve().unwrap()))
            .unwrap();
        let plugins = all.remove(0).status.unwrap().plugins.unwrap();
        plugins
            .into_iter()
            .map(|usage| usage.plugin)
            .collect::<Vec<CalledPlugin>>()
    };
    let both = || Some(mounts("admin")).filter(|all| all.len() == 2);
    let both = wait_until("the figures of both mounts", both, String::new);
    assert_eq!(mounts("pay/api"), both[..1]);
}

#[test]
fn a_new_certificate_shows_its_expiry_and_a_bare_number_causes_a_warning() {
    let cluster = Cluster::init(1);
    let cli = cluster.cli();
    for (time, warns) in [("90", true), ("90s", false), ("90d", false)] {
        let issue = format!("certificate client --name a --valid-for {time} --out a");
        let ran = cli.run(&words(&issue)).succeeded();
        assert_eq!(ran.stderr.contains("means 90 seconds"), warns, "{ran}");
        let listed = cli.ask(&["certificate", "list"]);
        let last = listed.as_array().unwrap().last().unwrap();
        assert_eq!(ran.json()["expires_ms"], last["expires_ms"]);
        assert!(cli.text(&words(&issue)).contains("expires at 2"));
    }
}
