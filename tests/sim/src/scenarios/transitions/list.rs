//! Compares the followers of the model's store with those that the clients give to a real one.

use folkmoot_client_core::{Followers, FullMap};
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, RoutedMember};

use super::state::{CURRENT, MEMBERS, State};

/// Returns whether both have the same list, and take writes in the same states.
pub(super) fn is_that_of_clients(state: &State) -> bool {
    if state.owner().is_none() {
        return true;
    }
    let expected = MEMBERS.into_iter().filter(|it| state.follows(*it));
    Followers::find(&full_map(state), &state.assignment).is_some_and(|followers| {
        let mut listed = Vec::from_iter(followers.list.iter().map(|it| it.member.clone()));
        listed.sort();
        expected.map(name).eq(listed) && followers.are_enough() == state.has_enough_followers()
    })
}

fn name(member: MemberIndex) -> String {
    member.0.to_string()
}

fn full_map(state: &State) -> FullMap {
    let routed = |member| RoutedMember {
        member,
        id: name(member),
        incarnation: state.member(member).incarnation(),
        address: String::new(),
        zone: String::new(),
    };
    let record = MapRecord {
        group: String::new(),
        config: state.settings.config(),
        data: state.settings.data(),
        layout: CURRENT,
        members: Vec::new(),
        next_partition: PartitionId(1),
        partitions: 1,
        frozen: false,
        breaker: None,
        approved: true,
        changed: CURRENT,
    };
    FullMap {
        map: Some(record),
        members: MEMBERS.map(|it| (it, routed(it))).into(),
        ..FullMap::default()
    }
}
