//! Decisions that the simulator's worlds rarely reach (rule R61).

#![allow(clippy::unwrap_used)]

use folkmoot_auto::{
    Description, Empty, Instructions, LATER_CLUSTERS, Leaving, Lineage, Own, Record, Step,
    Survived, Traces, Volume, Write, next,
};
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, ServerId, WallTime, Zxid};

const OLD: ClusterId = ClusterId([1; 16]);
const NEW: ClusterId = ClusterId([2; 16]);

fn address(pod: u64) -> String {
    format!("pod-{pod}:7101")
}

/// Returns a server of a cluster with this many voters, which has replaced some others.
fn settled(pod: u64, (cluster, voters): (ClusterId, u64), replaced: &[ClusterId]) -> Own {
    let server = |pod| BootstrapServer {
        id: ServerId(pod),
        peer_address: address(pod),
        client_address: address(pod),
    };
    let file = Bootstrap {
        cluster,
        created: WallTime(0),
        servers: (1..=voters).map(server).collect(),
        limits: Limits::default(),
        restored: Some(Zxid(cluster.0[0].into())),
        feature_level: None,
        grants_from: None,
    };
    let mut lineage = Lineage::default();
    lineage.replaced.extend(replaced);
    Own {
        address: address(pod),
        record: Record::Settled {
            id: ServerId(pod),
            founders: Vec::new(),
            lineage: lineage.clone(),
            leaving: None,
        },
        description: Some(Description {
            bootstrap: String::from_utf8(file.to_bytes()).unwrap(),
            founders: Vec::new(),
            servers: None,
            lineage,
        }),
        spare: Volume(pod),
        replaced: [].into(),
        traces: Some(Traces::default()),
        claims: false,
    }
}

fn offer(own: &mut Own) {
    if let Record::Settled { leaving, .. } = &mut own.record {
        let (volume, servers) = (own.spare, (1..=3).map(address).collect());
        *leaving = Some(Leaving { volume, servers });
    }
}

/// Returns the next step of each server.
fn steps(pods: &[Own], replace: Option<ClusterId>) -> Vec<Step> {
    let instructions = Instructions {
        servers: pods.iter().map(|own| own.address.clone()).collect(),
        replace,
        ..Instructions::default()
    };
    let answers = Vec::from_iter(pods.iter().map(|own| Ok(own.answer(&instructions))));
    Vec::from_iter(pods.iter().map(|own| next(&instructions, own, &answers)))
}

#[test]
fn r61_a_cluster_that_was_replaced_does_not_return_while_its_successor_is() {
    let old = |pod| settled(pod, (OLD, 3), &[]);
    let mut pods = [settled(1, (NEW, 1), &[OLD]), old(2), old(3)];
    offer(&mut pods[0]);
    let steps = steps(&pods, Some(NEW));
    let acts = |step: &Step| matches!(step, Step::Write(_) | Step::Join(_) | Step::Serve(_));
    assert!(!steps.iter().any(acts), "{steps:?}");
}

#[test]
fn r61_leftover_volumes_of_a_larger_cluster_do_not_stop_a_majority() {
    let cluster = |pod| if pod <= 3 { (NEW, 3) } else { (OLD, 5) };
    let pods = [1, 2, 3, 4, 5].map(|pod| settled(pod, cluster(pod), &[]));
    let steps = steps(&pods, None);
    let serving = Vec::from_iter(steps.iter().map(|step| matches!(step, Step::Serve(_))));
    assert_eq!(serving, [true, true, true, false, false], "{steps:?}");
}

#[test]
fn r61_no_server_returns_to_its_cluster_while_another_creates_one() {
    let mut pods = [1, 2, 3].map(|pod| settled(pod, (OLD, 3), &[]));
    pods.iter_mut().for_each(offer);
    assert!(matches!(steps(&pods, None)[1], Step::Write(_)));
    pods[0].claims = true;
    assert!(matches!(steps(&pods, None)[1], Step::Wait(_)));
}

/// Returns a server with a new volume, where the notes say that a cluster has replaced another.
fn vacant(pod: u64) -> Own {
    let mut own = settled(pod, (OLD, 3), &[]);
    own.record = Record::Empty(Empty {
        volume: own.spare,
        rescued: None,
        former: None,
        founded: None,
    });
    (own.description, own.replaced) = (None, [OLD].into());
    own.traces.as_mut().unwrap().served.insert(NEW);
    own
}

#[test]
fn r61_an_old_volume_brings_no_replaced_cluster_back() {
    let mut old = settled(3, (OLD, 3), &[]);
    old.replaced.insert(OLD);
    let steps = steps(&[vacant(1), vacant(2), old], None);
    assert!(
        steps.iter().all(|step| matches!(step, Step::Wait(_))),
        "{steps:?}"
    );
}

#[test]
fn r61_no_founder_acts_on_a_word_that_another_server_no_longer_has() {
    let pods = [1, 2, 3].map(vacant);
    let later = Instructions {
        servers: (1..=3).map(address).collect(),
        ..Instructions::default()
    };
    let earlier = Instructions {
        begin_empty: Some("once".to_owned()),
        ..later.clone()
    };
    let step = |third| {
        let both = pods.iter().zip([&earlier, &earlier, third]);
        let answers = Vec::from_iter(both.map(|(own, its)| Ok(own.answer(its))));
        next(&earlier, &pods[0], &answers)
    };
    assert!(matches!(step(&earlier), Step::Claim));
    assert!(matches!(step(&later), Step::Wait(_)));
}

#[test]
fn r61_the_return_to_a_replaced_cluster_acts_once() {
    let instructions = Instructions {
        servers: vec![address(1)],
        replace: Some(OLD),
        loss_of: Some(OLD),
        accept_loss: vec![LATER_CLUSTERS.to_owned()],
        ..Instructions::default()
    };
    let step = |own: &Own| next(&instructions, own, &[Ok(own.answer(&instructions))]);
    let mut own = vacant(1);
    own.claims = true;
    own.traces.as_mut().unwrap().state = Some(Survived {
        cluster: OLD,
        end: Default::default(),
        zxid: Zxid(1),
        voters: vec![address(1)],
    });
    let Step::Found(founding) = step(&own) else {
        panic!("{:?}", step(&own));
    };
    let Some(Write::Record(Record::Empty(record))) = founding.writes(&own, String::new()).pop()
    else {
        panic!("the last write is no record");
    };
    own.traces.as_mut().unwrap().lineage = record.founded.unwrap().1.lineage;
    assert!(matches!(step(&own), Step::Wait(_)));
}

#[test]
fn listed_servers_are_missing_only_if_they_could_vote() {
    let own = settled(1, (OLD, 3), &[]);
    let missing = |pods: u64| own.missing_voters(&Vec::from_iter((1..=pods).map(address)));
    assert!(missing(3).is_empty());
    assert!(missing(4).is_empty());
    assert_eq!(missing(5), [address(4), address(5)]);
}
