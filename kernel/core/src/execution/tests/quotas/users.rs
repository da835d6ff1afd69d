//! The listing of those who use quotas and shares.

use folkmoot_proto::limits::PARTITIONS_MAX;
use serde_json::json;

use super::Teams;
use super::pools::create_map;

#[test]
fn r55_a_listing_names_the_roles_that_use_a_quota() {
    let quotas = json!({
        "inner": {"on": ["/pay/locks"]},
        "outer": {"on": ["group:*"]},
        "unused": {"on": ["/payroll"]},
    });
    let mut teams = Teams::new(quotas, json!({}));
    let (root, pay) = (teams.root.clone(), teams.open("pay/api"));
    let all = json!({"inner": ["pay", "shop"], "outer": ["pay"]});
    assert_eq!(json!(teams.usages(&root).used_by), all);
    assert_eq!(json!(teams.usages(&pay).used_by), json!({"inner": ["pay"]}));
}

#[test]
fn r55_a_team_sees_its_own_shares_and_an_administrator_all() {
    let mut teams = Teams::new(json!({}), json!({}));
    let [mut pay, _, shop] = ["pay/a", "pay/b", "shop/web"].map(|name| teams.open(name));
    (teams.cluster).install_and_mount(&mut teams.root, "lock", "/shop/lock");
    teams.as_root(create_map("other", 4)).expect("created");
    (teams.call(&mut pay, create_map("pay.a", 3))).expect("created");

    let root = teams.root.clone();
    let all = teams.usages(&root).shares;
    assert_eq!(all["pay"]["sessions"].used, 2);
    assert_eq!(all["shop"]["mounts"].used, 1);
    let partitions = json!({"used": 3, "limit": (PARTITIONS_MAX - 4) / 4 * 3});
    assert_eq!(json!(all["pay"]["partitions"]), partitions);
    for (client, team) in [(pay, "pay"), (shop, "shop")] {
        let own = Vec::from_iter(teams.usages(&client).shares);
        assert_eq!(own, [(team.to_owned(), all[team].clone())]);
    }
}
