//! The longest write of other clients during each change of a large map. Only Folkmoot is measured.

use std::time::Duration;

use anyhow::{Context as _, Result};
use folkmoot_bench::Folkmoot;
use folkmoot_client::{
    Group, Layout, MapConfig, MemberSpec, PartitionMap, PolicyConfig, Router, Session,
};
use folkmoot_proto::group_call::NewPartition;
use tokio::time::{sleep, timeout};

use crate::clients::{close, connect, new_path};
use crate::report::Figure;
use crate::scale::Bystander;
use crate::servers::Servers;

const MEMBERS: usize = 32;
/// The number of changes of a layout in a row.
const CHANGES: u32 = 20;
/// The time for which a measurement continues after a change, to include the plans that follow it.
const AFTERMATH: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The time limit for a change.
const CHANGING: Duration = Duration::from_secs(120);

/// Measures ranges with a policy, and then names with the kernel's own plan.
pub(crate) async fn pauses(cluster: &dyn Servers, partitions: u32) -> Result<Vec<Figure>> {
    let (endpoints, leader) = (cluster.endpoints(), cluster.leader());
    let admin = connect::<Folkmoot>(&endpoints, 1).await?;
    let session = &admin[0].session;
    let component = std::fs::read(folkmoot_e2e::guest("policies/sticky-balanced"))?;
    let policy = PolicyConfig {
        digest: session.install(&component, "sticky-balanced").await?,
        configuration: String::new(),
    };
    session.check_policy(policy.clone()).await?;
    // The followers compile it too.
    sleep(AFTERMATH).await;
    let mut writers = Writers {
        endpoints: [leader, leader + 1].map(|at| endpoints[at % endpoints.len()].clone()),
        figures: Vec::new(),
    };
    writers
        .beside("longest write without a change, ms", async { Ok(()) })
        .await?;
    ranges(&mut writers, session, policy, partitions).await?;
    names(&mut writers, session, partitions).await?;
    close(&admin).await;
    Ok(writers.figures)
}

async fn ranges(
    writers: &mut Writers,
    admin: &Session,
    policy: PolicyConfig,
    partitions: u32,
) -> Result<()> {
    let (group, members) = new_group(&writers.endpoints).await?;
    let map = PartitionMap::new(admin, &group);
    let creation = async {
        map.create(config(Some(policy)), Layout::Ranges(partitions))
            .await?;
        let router = Group::new(admin, &group).router().await?;
        until_owned(&router, None).await;
        Ok(router)
    };
    let router = writers
        .beside(
            "longest write while ranges are created and placed, ms",
            creation,
        )
        .await?;
    let reshaping = async {
        for number in 0..CHANGES.min(partitions) {
            let id = folkmoot_client::PartitionId;
            let part = partitions + 3 * number;
            map.split(id(number)).await?;
            map.merge(id(part), id(part + 1)).await?;
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    };
    // A move for balance would keep a range from being split.
    map.freeze(true).await?;
    writers
        .beside("longest write while ranges split and merge, ms", reshaping)
        .await?;
    map.freeze(false).await?;
    writers
        .beside(
            "longest write while a policy replaces a member, ms",
            lose_first(&members, &router),
        )
        .await?;
    writers
        .beside(
            "longest write while a member joins, ms",
            join(&members[1].session, &group, MEMBERS),
        )
        .await?;
    writers
        .beside(
            "longest write while members and ranges are removed, ms",
            remove(&members, &map),
        )
        .await
}

async fn names(writers: &mut Writers, admin: &Session, partitions: u32) -> Result<()> {
    let (group, members) = new_group(&writers.endpoints).await?;
    let map = PartitionMap::new(admin, &group);
    let name = |number: u32| format!("tenant-{:08x}", number.wrapping_mul(0x9e37_79b1));
    let creation = async {
        map.create(
            config(None),
            Layout::Names((0..partitions).map(name).collect()),
        )
        .await?;
        let router = Group::new(admin, &group).router().await?;
        until_owned(&router, None).await;
        Ok(router)
    };
    let router = writers
        .beside(
            "longest write while names are created and placed, ms",
            creation,
        )
        .await?;
    writers
        .beside(
            "longest write while the kernel replaces a member, ms",
            lose_first(&members, &router),
        )
        .await?;
    let renaming = async {
        for number in 0..CHANGES {
            map.add_partitions(vec![NewPartition::named(name(partitions + number))])
                .await?;
            map.drop_partitions(vec![name(number)]).await?;
        }
        Ok(())
    };
    writers
        .beside(
            "longest write while names are added and dropped, ms",
            renaming,
        )
        .await?;
    writers
        .beside(
            "longest write while members and names are removed, ms",
            remove(&members, &map),
        )
        .await
}

/// The measurements of one writer at the leader, and one at a follower.
struct Writers {
    endpoints: [String; 2],
    figures: Vec<Figure>,
}

impl Writers {
    async fn beside<T>(
        &mut self,
        name: &'static str,
        change: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let at_leader = Bystander::start(&self.endpoints[0]).await;
        let at_follower = Bystander::start(&self.endpoints[1]).await;
        let result = timeout(CHANGING, change)
            .await
            .context(name)?
            .context(name)?;
        sleep(AFTERMATH).await;
        let ((_, one), (_, other)) = (at_leader.end()?, at_follower.end()?);
        self.figures.push((name, one.max(other)));
        Ok(result)
    }
}

fn config(policy: Option<PolicyConfig>) -> MapConfig {
    MapConfig {
        policy,
        readiness: false,
        offline_delay_ms: 0,
        recovery_per_minute: 1_000_000,
        ..MapConfig::default()
    }
}

async fn new_group(endpoints: &[String]) -> Result<(String, Vec<Folkmoot>)> {
    let group = new_path().replace('/', "");
    let members = connect::<Folkmoot>(endpoints, MEMBERS).await?;
    for (number, member) in members.iter().enumerate() {
        join(&member.session, &group, number).await?;
    }
    Ok((group, members))
}

async fn join(session: &Session, group: &str, number: usize) -> Result<()> {
    let id = number.to_string();
    Group::new(session, group)
        .join(&id, MemberSpec::at(id.clone()))
        .await?;
    Ok(())
}

async fn lose_first(members: &[Folkmoot], router: &Router) -> Result<()> {
    members[0].session.close().await?;
    until_owned(router, Some("0")).await;
    Ok(())
}

async fn remove(members: &[Folkmoot], map: &PartitionMap) -> Result<()> {
    close(members).await;
    map.remove().await?;
    Ok(())
}

/// Waits until each partition has an owner other than `lost`. It polls, because a list of all routes after
/// each update would take a processor from the servers.
async fn until_owned(router: &Router, lost: Option<&str>) {
    loop {
        sleep(POLL_EVERY).await;
        let mut owners = router.routes().into_iter().map(|route| route.owner);
        if owners.all(|owner| owner.is_some_and(|it| Some(&*it.address) != lost)) {
            return;
        }
    }
}
