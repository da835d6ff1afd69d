//! The entries with servers that a recovered log reports (rule R45).

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_replication::log::LogRecord;

use crate::log::disk::Fate;
use crate::log::world::World;

#[test]
fn r45_truncated_servers_are_not_recovered() {
    let mut world = World::create();
    let mut append_servers = || {
        let kind = EntryKind::Servers;
        let entry = Entry {
            kind,
            ..world.held().next_entry(10)
        };
        world.append(vec![LogRecord::Entry(entry.clone())]);
        entry
    };
    let (kept, _truncated) = (append_servers(), append_servers());
    world.append(vec![LogRecord::Truncate { last: kept.index }]);
    world.append_entries(&[10]);
    world.settle();
    let recovered = world.recover(&world.disk.crashed(Fate::Process)).unwrap();
    assert_eq!(recovered.state.servers, [kept]);
}
