//! Each team works in its own area with the usual commands, and nowhere else.

use folkmoot_e2e::{Cli, Cluster, guest, wait_until};
use serde_json::{Value, json};

use super::{TEAMS, apply, denied, permitted, run, user};
use crate::support::{cluster_with, idle_member, start_script, words};

/// Returns the users `pay/api` and `shop/web`, with their areas.
fn teams(cluster: &Cluster) -> (Cli, Cli) {
    apply(cluster, TEAMS);
    cluster.cli().run_ok(&["create", "/teams"]);
    let pay = user(cluster, "pay/api", "api");
    let shop = user(cluster, "shop/web", "web");
    permitted(&pay, &["create -p /teams/pay/secret/card 1234"]);
    permitted(&shop, &["create -p /teams/shop/cart"]);
    (pay, shop)
}

/// Returns one field of each item that a command lists.
fn listed(cli: &Cli, line: &str, field: &str) -> Value {
    let items = cli.ask(&words(line));
    let items = items.as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

#[test]
fn a_team_installs_and_mounts_only_in_its_own_area() {
    let cluster = cluster_with(&[]);
    let (pay, shop) = teams(&cluster);
    assert_eq!(shop.children("/"), ["folkmoot", "teams"]);
    assert_eq!(pay.children("/teams"), ["pay"]);
    assert!(shop.children("/teams/pay").is_empty());

    let install = format!("plugin install {} --name", guest("counter").display());
    denied(
        &pay,
        &[(&format!("{install} lock"), "manage on plugin:lock")],
    );
    permitted(
        &pay,
        &[
            &format!("{install} pay.counter"),
            "mount add /teams/pay/orders pay.counter",
            "mount add /teams/pay/private pay.counter",
            "mount upgrade /teams/pay/private pay.counter --dry-run",
            "call /teams/pay/private read",
            "mount show /teams/pay/orders",
            "plugin list",
            "cluster status",
        ],
    );
    permitted(
        &shop,
        &[
            r#"call /teams/pay/orders add {"amount":1}"#,
            "mount add /teams/shop/visits pay.counter",
            "call /teams/shop/visits read",
        ],
    );
    let own = json!(["/teams/shop/visits"]);
    assert_eq!(listed(&shop, "mount list", "path"), own);
    let top = || {
        let top = run(&shop, "plugin top --once").succeeded().stdout;
        assert!(!top.contains("private"), "{top}");
        top
    };
    // The leader publishes its figures every 100 ms. Those with the last call have all calls.
    wait_until("the team's own mount", || top().find("visits"), top);

    denied(
        &shop,
        &[
            (
                "get /teams/pay/secret/card",
                "read on /teams/pay/secret/card",
            ),
            ("stat /teams/pay/missing", "read on /teams/pay/missing"),
            ("ls /teams/pay/orders", "but needs read"),
            ("watch /teams/pay -r", "needs read"),
            ("create -p /teams/pay/a/b", "write on /teams/pay/a"),
            ("create --sequential /teams/shop", "write on /teams/shop"),
            ("call /teams/pay/private read", "call on /teams/pay/private"),
            ("mount show /teams/pay/orders", "but needs read"),
            ("mount remove /teams/pay/orders", "but needs manage"),
            ("mount add /teams/shop/locks lock", "manage on some plugin"),
            ("plugin remove pay.counter", "manage on plugin:pay.counter"),
            ("backup create stolen", "on cluster:backups"),
        ],
    );
    denied(
        &pay,
        &[
            (
                "mount add /teams/payroll pay.counter",
                "manage on /teams/payroll",
            ),
            ("mount add /locks pay.counter", "manage on /locks"),
        ],
    );
}

#[test]
fn the_removal_of_a_plugin_takes_only_the_given_name() {
    let cluster = cluster_with(&[]);
    let (root, (pay, _)) = (cluster.cli(), teams(&cluster));
    let install = format!("plugin install {} --name", guest("counter").display());
    for name in ["pay.a", "pay.b", "shop.a", "shop.b"] {
        permitted(&root, &[&format!("{install} {name}")]);
    }
    denied(&pay, &[("plugin remove shop.b", "manage on plugin:shop.b")]);
    permitted(&pay, &["plugin remove pay.a"]);
    permitted(&root, &["plugin remove shop.a"]);
    assert_eq!(
        listed(&root, "plugin list", "name"),
        json!(["pay.b", "shop.b"])
    );
}

#[test]
fn a_caller_takes_a_lock_but_cannot_remove_its_holder() {
    let cluster = cluster_with(&[]);
    cluster.cli().install("lock");
    let (pay, shop) = teams(&cluster);
    permitted(&pay, &["mount add /teams/pay/locks lock"]);

    // Only the mount's team sees its previous configuration.
    permitted(
        &pay,
        &[r#"mount add /teams/pay/locks lock --config {"reentrant":true}"#],
    );
    let back = run(&pay, "mount rollback /teams/pay/locks").succeeded();
    assert!(back.stderr.contains("only the configuration"), "{back}");
    assert_eq!(listed(&pay, "mount list", "config"), json!([""]));
    let record = pay.children("/folkmoot/previous").concat();
    assert!(record.starts_with("mount-"), "{record}");
    assert!(shop.children("/folkmoot/previous").is_empty());
    denied(
        &shop,
        &[(&format!("get /folkmoot/previous/{record}"), "read")],
    );

    permitted(
        &shop,
        &[
            "lock /teams/pay/locks/db/migrate -- true",
            r#"hold /teams/pay/locks acquire {"name":"a"} -- true"#,
        ],
    );
    let job = "echo runs; exec sleep 600";
    let holder = start_script(&shop, "lock /teams/pay/locks/a", job);
    holder.line("the job", |line| line == "runs");
    let shown = pay.ask(&words("mount show /teams/pay/locks/a"));
    let held = &shown["tables"][0]["rows"][0];
    assert_eq!(held["identity"], "shop/web");
    assert_eq!(listed(&pay, "session list", "identity"), json!([]));
    assert_eq!(
        listed(&shop, "session list", "identity"),
        json!(["shop/web"])
    );

    let rival = user(&cluster, "shop/rival", "rival");
    let expire = format!("session expire {}", held["session"]);
    denied(
        &rival,
        &[
            ("delete /teams/pay/locks/holders/a", "but needs write"),
            (
                "revoke /teams/pay/locks/holders/a",
                "(role shop), but needs",
            ),
            (&expire, "manage on cluster:access"),
            (
                "lock /teams/pay/other/a -- true",
                "call on /teams/pay/other",
            ),
        ],
    );
    run(&rival, "lock /teams/pay/locks/a --wait 0 -- true").failed(75, "held", "another");

    // The holder follows its grant, although it may not read the mount.
    let revoked = pay.ask(&words("lock --revoke /teams/pay/locks/a"));
    assert_eq!(revoked["revoked"][0]["identity"], "shop/web");
    assert_eq!(holder.end().error()["error"], "grant-lost");

    let holder = start_script(&shop, "lock /teams/pay/locks/a", job);
    holder.line("the job", |line| line == "runs");
    let used = &cluster.cli().ask(&["auth", "sessions"])[0];
    let id = &shop.ask(&["session", "list"])[0]["id"];
    assert_eq!(used["proof"], shop.ask(&["auth", "whoami"])["proof"]);
    permitted(&shop, &[&format!("session expire {id}")]);
    assert_eq!(holder.end().code, Some(75));
}

#[test]
fn a_team_has_its_own_groups_and_partitions() {
    let cluster = cluster_with(&[]);
    let (pay, shop) = teams(&cluster);
    let _other = idle_member(&cluster.cli(), "ops --id a");
    cluster
        .cli()
        .run_ok(&words("partition create ops --ranges 2"));
    let _member = idle_member(&pay, "pay.db --id w1");
    permitted(
        &pay,
        &[
            "partition create pay.db --ranges 2",
            "partition map pay.db",
            "partition explain pay.db 0",
            "partition plan pay.db",
            "partition configure pay.db --max-moves 3",
            "partition route pay.db key",
            "partition freeze pay.db",
            "member list pay.db",
            "member drain pay.db w1",
            "detector show",
        ],
    );
    assert_eq!(listed(&pay, "partition list", "group"), json!(["pay.db"]));
    assert_eq!(listed(&shop, "partition list", "group"), json!([]));
    denied(
        &shop,
        &[
            ("member list pay.db", "needs read"),
            (
                "member join pay.db --id w2 -- true",
                "write on group:pay.db",
            ),
            ("member drain pay.db w1", "manage on group:pay.db"),
            ("partition map pay.db", "needs read"),
            ("partition route pay.db key", "needs read"),
            ("partition remove pay.db", "on group:pay.db"),
        ],
    );
    denied(&pay, &[("detector unset --default", "on cluster:detector")]);
}
