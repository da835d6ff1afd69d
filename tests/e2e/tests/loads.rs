//! Measured load: the policy `load-aware` moves partitions according to the reports of their
//! owners.

use std::collections::BTreeSet;
use std::time::Duration;

use folkmoot_client::{
    Client, Grant, Group, MemberSpec, PartitionHandler, PartitionId, PartitionOwner,
};
use folkmoot_e2e::Cluster;

use crate::support::{client_config, runtime, words};

/// A handler without any work for its partitions.
struct Nothing;

impl PartitionHandler for Nothing {
    async fn assigned(&self, _: &Grant) {}
    async fn revoked(&self, _: PartitionId) {}
    async fn lost(&self, _: PartitionId) {}
}

fn owned(owner: &PartitionOwner) -> BTreeSet<PartitionId> {
    let grants = owner.owned().into_iter();
    grants.map(|grant| grant.partition).collect()
}

/// Reports loads repeatedly, until each owner has `wanted` of the hot partitions.
async fn until(owners: &[PartitionOwner], hot: &BTreeSet<PartitionId>, wanted: usize) {
    let measured = async {
        while owners
            .iter()
            .any(|owner| owned(owner).intersection(hot).count() != wanted)
        {
            for owner in owners {
                for partition in owned(owner) {
                    let load = if hot.contains(&partition) { 100 } else { 1 };
                    owner.report_load(partition, load);
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let bounded = tokio::time::timeout(Duration::from_secs(60), measured).await;
    let owned: Vec<_> = owners.iter().map(owned).collect();
    assert!(bounded.is_ok(), "hot: {hot:?}, owned: {owned:?}");
}

#[test]
fn partitions_move_away_from_an_overloaded_member() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install("policies/load-aware");
    let runtime = runtime();
    let (client, members) = runtime.block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let mut members = Vec::new();
        for id in ["w1", "w2"] {
            let session = client.open_session().await.unwrap();
            let group = Group::new(&session, "shards");
            let member = group.join(id, MemberSpec::at("10.0.0.1:80")).await.unwrap();
            members.push(member.partitions(Nothing).await.unwrap());
        }
        (client, members)
    });
    let create = "partition create shards --ranges 4 --policy load-aware --approval-percent 100";
    cli.run_ok(&words(create));
    runtime.block_on(async {
        let all: BTreeSet<PartitionId> = (0..4).map(PartitionId).collect();
        until(&members, &all, 2).await;
        // Both partitions of the first member become hot.
        let hot = owned(&members[0]);
        until(&members, &hot, 1).await;
        drop(members);
        client.close().await;
    });
}
