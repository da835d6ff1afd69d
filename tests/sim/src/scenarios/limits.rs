//! Scenarios of limits that rise (rule R74).

use folkmoot_core::state::{State, View as _};
use folkmoot_proto::WatchId;
use folkmoot_proto::client::{
    ClientFrame, KernelOperation, Operation, ServerFrame, Watch, WatchScope,
};
use folkmoot_proto::cluster::Amendment;
use folkmoot_proto::limits::Limits;

use super::leader::Leader;
use crate::server::engine::all_records;
use crate::world::bootstrap;

fn raise(name: &str, value: u64) -> Operation {
    let name = name.to_owned();
    KernelOperation::AmendCluster(Box::new(Amendment::RaiseLimit { name, value })).into()
}

/// Raises wait for their feature level. They outlast each other, a checkpoint and a
/// restore.
pub(super) fn raised_limits_add_up_and_last() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    if leader.call(&mut client, raise("views_max", 70))?.is_ok() {
        return Err("a limit rises although older servers cannot apply that".to_owned());
    }
    leader.raise_feature_level()?;
    let mut client = leader.open(2)?;
    leader.hold_proposals();
    leader.ask(&mut client, raise("views_max", 100));
    leader.ask(&mut client, raise("mounts_max", 2000));
    leader.run()?;
    leader.commit()?;
    leader.pass(100)?;
    let expected = Limits {
        views_max: 100,
        mounts_max: 2000,
        ..Limits::default()
    };
    let check = |what: &str, state: &State| match *state.limits() == expected {
        true => Ok(()),
        false => Err(format!("{what} has {:?}", state.limits())),
    };
    check("the leader", leader.state())?;
    let state = leader.execution().state_mut();
    let (meta, records) = all_records(state).ok_or("the state has too many views")?;
    let records = records.into_iter();
    let records = records.filter_map(|record| Some((record.key, record.value?)));
    let loaded = State::from_records(&meta, records).map_err(|error| error.to_string())?;
    check("a checkpoint", &loaded)?;
    let restored = loaded.renewed(bootstrap(3), meta.zxid);
    check(
        "a restored cluster",
        &restored.map_err(|error| error.to_string())?,
    )
}

/// A session can use a higher limit of watches without a restart of its server.
pub(super) fn watches_follow_a_raised_limit() -> Result<(), String> {
    let mut leader = Leader::with_limits(Limits {
        session_watches_max: 1,
        ..Limits::default()
    })?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    leader.call_ok(&mut client, raise("session_watches_max", 2))?;
    for number in 1..=3 {
        let watch = Watch {
            id: WatchId(number),
            path: "/".to_owned(),
            scope: WatchScope::Recursive,
            from: None,
            with_snapshot: false,
            with_data: false,
        };
        leader.frame(client.stream, ClientFrame::Watch(watch));
        leader.run()?;
    }
    let frames = leader.frames(client.stream).into_iter();
    let ended = frames.filter(|frame| matches!(frame, ServerFrame::WatchEnded { .. }));
    match ended.count() {
        1 => Ok(()),
        count => Err(format!("{count} of 3 watches are refused at a limit of 2")),
    }
}
