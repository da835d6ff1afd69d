//! The commands that find a fault work while that fault lasts.

use folkmoot_e2e::{Cluster, wait_until};

use super::{apply, permitted, run, user};
use crate::support::words;

#[test]
fn a_lost_majority_leads_to_the_rescue_under_an_access_document() {
    let mut cluster = Cluster::start(3);
    apply(&cluster, "[role.ops]\nmembers = ['ops/*']\nmanage = ['*']");
    let ann = user(&cluster, "ops/ann", "ann");
    cluster.wait_for_agreement();
    for id in [2, 3] {
        let _ = cluster.kill(id);
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
    }
    for id in [2, 3] {
        cluster.start_server(id);
    }
    let status = || run(&ann, "cluster status --timeout 3 --output text").stderr;
    let rescue = || Some(status()).filter(|notes| notes.contains("backup rescue"));
    let notes = wait_until("the advice of a rescue", rescue, status);
    for wrong in ["auth apply", "cannot be reached"] {
        assert!(!notes.contains(wrong), "{notes}");
    }
}

#[test]
fn r55_a_team_that_has_used_up_its_quotas_can_find_the_cause_and_free_them() {
    let cluster = Cluster::start(1);
    apply(
        &cluster,
        "[role.shop]\nmembers = ['shop/*']\nmanage = ['/shop']\nsessions = 1\nwatches = 1
         [quota.shop]\non = ['/shop']\nnodes = 3",
    );
    let shop = user(&cluster, "shop/web", "web");
    permitted(&shop, &["create /shop/a/b --parents"]);
    let _leak = shop.start(&words("watch /shop"));
    let sessions = || cluster.cli().ask(&words("session list"));
    let is_leaked = |it: &&serde_json::Value| it["identity"] == "shop/web";
    let leaked = || sessions().as_array()?.iter().find(is_leaked).cloned();
    let leaked = wait_until("the leaked session", leaked, || sessions().to_string());
    run(&shop, "create /shop/c").failed(1, "session-refused", "folkmoot session list");

    assert_eq!(shop.ask(&words("session list"))[0]["id"], leaked["id"]);
    let expire = format!("session expire {} --now", leaked["id"]);
    permitted(
        &shop,
        &[
            "quota list",
            "auth whoami",
            "ls /shop",
            "delete /shop/a --recursive",
            &expire,
        ],
    );
}
