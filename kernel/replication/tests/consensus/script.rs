//! Scripts with one command in each line. Nothing happens by itself: messages and writes wait until
//! `settle`, `pass` or a command that delivers them.
//!
//! | command | effect |
//! |---|---|
//! | `elect M` | let `M` time out after two seconds, and settle |
//! | `time-out M` | let `M` time out after two seconds |
//! | `propose M TEXT` | append an entry on `M` |
//! | `settle`, `pass MS` | deliver and sync everything; also let this time pass |
//! | `deliver A B` | deliver the oldest message from `A` to `B` |
//! | `newest A B` | deliver the newest one |
//! | `lose A B`, `lose-all` | lose the messages from `A` to `B`, or all |
//! | `sync M` | sync the writes of `M` |
//! | `stall M`, `recover M` | stop the syncs of `M`'s disk, and resume them |
//! | `cut A B`, `isolate M`, `heal` | cut the connection from `A` to `B`, or all of `M`; restore all |
//! | `crash M`, `start M` | stop `M` and lose its unsynced data; start it again |
//! | `wipe M`, `damage M N` | erase the disk of a stopped server, or its last `N` entries |
//! | `rebuild M` | erase the disk of a stopped server without a trace |
//! | `compact M` | remove `M`'s log entries up to the last applied one |
//! | `transfer A B` | transfer the leadership of `A` to `B` |
//! | `add`, `observe` | add a server that becomes a voter, or an observer |
//! | `replace M`, `remove M` | replace or remove a server |
//! | `read M` | request a read barrier on `M` |
//! | `leads M TERM`, `follows M` | check the role of `M` |
//! | `log M TERM…` | check the terms of `M`'s entries after entry 1 |
//! | `commit M INDEX` | check the commit index of `M` |
//! | `applied M INDEX`, `all INDEX` | check the last applied entry of `M`, or of all servers |
//! | `all-but M` | check that no other server has applied the last entry of `M` |
//! | `voters M…` | check the voters that the leader knows |
//! | `votes M BOOL` | check whether `M` can vote |
//! | `reads READY LOST` | check how many barriers succeeded, and how many were lost |

use folkmoot_proto::ServerId;
use folkmoot_proto::servers::ServerChange;
use folkmoot_replication::consensus::{ConsensusStatus, Role};

use crate::consensus::cluster::Cluster;
use crate::consensus::fixtures::{index, server, term};

/// Runs a script. Panics with the first line that fails.
pub(crate) fn run(cluster: &mut Cluster, script: &str) {
    for (number, line) in script.lines().enumerate() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some((command, rest)) = words.split_first() else {
            continue;
        };
        let outcome = act(cluster, command, rest).unwrap_or_else(|| check(cluster, command, rest));
        if let Err(found) = outcome {
            panic!(
                "line {}: {}: {found}\n{}",
                number + 1,
                line.trim(),
                cluster.describe()
            );
        }
    }
}

fn id(word: &str) -> ServerId {
    server(number(word))
}

fn number(word: &str) -> u64 {
    word.parse()
        .unwrap_or_else(|_| panic!("{word} is not a number"))
}

/// Executes a command, or returns `None` if it is a check.
fn act(cluster: &mut Cluster, command: &str, rest: &[&str]) -> Option<Result<(), String>> {
    match (command, rest) {
        ("elect", [m]) => {
            time_out(cluster, id(m));
            cluster.settle();
        }
        ("time-out", [m]) => time_out(cluster, id(m)),
        ("propose", [m, text]) => {
            let outcome = cluster.propose(id(m), text);
            if !matches!(outcome, Some(Ok(_))) {
                return Some(Err(format!("{outcome:?}")));
            }
        }
        ("settle", []) => cluster.settle(),
        ("pass", [ms]) => cluster.pass(number(ms)),
        ("deliver", [a, b]) => return Some(deliver(cluster, id(a), id(b), false)),
        ("newest", [a, b]) => return Some(deliver(cluster, id(a), id(b), true)),
        ("lose", [a, b]) => {
            let (a, b) = (id(a), id(b));
            cluster
                .flights
                .retain(|flight| (flight.from, flight.to) != (a, b));
        }
        ("lose-all", []) => cluster.flights.clear(),
        ("sync", [m]) => {
            while cluster.nodes[&id(m)].disk.pending_records() > 0 {
                cluster.sync(id(m));
            }
        }
        ("stall", [m]) => drop(cluster.stalled.insert(id(m))),
        ("recover", [m]) => drop(cluster.stalled.remove(&id(m))),
        ("cut", [a, b]) => drop(cluster.cut.insert((id(a), id(b)))),
        ("isolate", [m]) => {
            for other in cluster.ids() {
                cluster.cut.insert((id(m), other));
                cluster.cut.insert((other, id(m)));
            }
        }
        ("heal", []) => cluster.cut.clear(),
        ("crash", [m]) => cluster.crash(id(m), 0),
        ("start", [m]) => cluster.start(id(m)),
        ("wipe", [m]) => cluster.wipe(id(m)),
        ("rebuild", [m]) => cluster.rebuild(id(m)),
        ("damage", [m, lost]) => cluster.damage(id(m), number(lost) as usize),
        ("compact", [m]) => cluster.compact(id(m)),
        ("transfer", [a, b]) => {
            let target = Some(id(b));
            cluster.input(id(a), |machine, now| {
                machine.transfer_leadership(now, target)
            });
        }
        ("add", []) => return Some(change(cluster, &added(cluster, true, None))),
        ("observe", []) => return Some(change(cluster, &added(cluster, false, None))),
        ("replace", [m]) => return Some(change(cluster, &added(cluster, true, Some(id(m))))),
        ("remove", [m]) => {
            let server = id(m);
            let accept_fewer_failures = true;
            let remove = ServerChange::Remove {
                server,
                accept_fewer_failures,
            };
            return Some(change(cluster, &remove));
        }
        ("read", [m]) => drop(cluster.read(id(m))),
        _ => return None,
    }
    Some(Ok(()))
}

/// Returns the change that adds the next server.
pub(crate) fn added(cluster: &Cluster, votes: bool, replaces: Option<ServerId>) -> ServerChange {
    let next = cluster.servers().last_id.0 + 1;
    ServerChange::Add {
        peer_address: format!("m{next}:1"),
        client_address: format!("m{next}:2"),
        votes,
        replaces,
    }
}

fn change(cluster: &mut Cluster, change: &ServerChange) -> Result<(), String> {
    let changed = cluster.change(change);
    changed.map(drop).map_err(|refused| refused.to_string())
}

/// Waits until no server rejects candidates because of a recent heartbeat.
fn time_out(cluster: &mut Cluster, id: ServerId) {
    cluster.now = cluster.now.plus_millis(2000);
    cluster.time_out(id);
}

fn deliver(
    cluster: &mut Cluster,
    from: ServerId,
    to: ServerId,
    newest: bool,
) -> Result<(), String> {
    let mut flights = cluster.flights.iter();
    let is_it = |flight: &crate::consensus::cluster::Flight| (flight.from, flight.to) == (from, to);
    let place = match newest {
        true => cluster.flights.iter().rposition(is_it),
        false => flights.position(is_it),
    };
    let place = place.ok_or("there is no such message")?;
    cluster.deliver(place);
    Ok(())
}

fn check(cluster: &Cluster, command: &str, rest: &[&str]) -> Result<(), String> {
    let status = |m: &str| -> Result<ConsensusStatus, String> {
        let machine = cluster.nodes[&id(m)].machine.as_ref();
        Ok(machine.ok_or("the server is stopped")?.status())
    };
    let must = |holds: bool, found: String| if holds { Ok(()) } else { Err(found) };
    match (command, rest) {
        ("leads", [m, in_term]) => {
            let status = status(m)?;
            let holds = status.role == Role::Leader && status.term == term(number(in_term));
            must(holds, format!("{:?} in {}", status.role, status.term))
        }
        ("follows", [m]) => {
            let role = status(m)?.role;
            must(role != Role::Leader, format!("{role:?}"))
        }
        ("log", [m, terms @ ..]) => {
            let log = cluster.nodes[&id(m)].disk.written();
            let entries = log.entries.iter().filter(|entry| entry.index > index(1));
            let found: Vec<u64> = entries.map(|entry| entry.term.0).collect();
            let wanted: Vec<u64> = terms.iter().map(|word| number(word)).collect();
            must(found == wanted, format!("{found:?}"))
        }
        ("commit", [m, at]) => {
            let commit = status(m)?.commit_index;
            must(commit == index(number(at)), format!("{commit}"))
        }
        ("applied", [m, at]) => {
            let applied = cluster.nodes[&id(m)].applied;
            must(applied == index(number(at)), format!("{applied}"))
        }
        ("all", [at]) => {
            let is_there =
                |node: &crate::consensus::cluster::Node| node.applied == index(number(at));
            must(
                cluster.nodes.values().all(is_there),
                "not all servers have applied it".into(),
            )
        }
        ("all-but", [m]) => {
            let last = status(m)?.last_index;
            let mut others = cluster.nodes.iter().filter(|(other, _)| **other != id(m));
            must(
                others.all(|(_, node)| node.applied < last),
                format!("another server has applied entry {last}"),
            )
        }
        ("voters", voters) => {
            let wanted: Vec<_> = voters.iter().map(|word| id(word)).collect();
            let listed = cluster.servers();
            let is_settled = !listed.is_joint();
            must(
                is_settled && listed.voters() == wanted,
                format!("{listed:?}"),
            )
        }
        ("votes", [m, may]) => {
            let found = status(m)?.may_vote;
            must(found.to_string() == *may, format!("{found}"))
        }
        ("reads", [ready, lost]) => {
            let found = cluster
                .answered
                .values()
                .filter(|index| index.is_some())
                .count();
            let gone = cluster.answered.len() - found;
            let holds = [found as u64, gone as u64] == [number(ready), number(lost)];
            must(holds, format!("{found} {gone}"))
        }
        _ => Err("unknown command".into()),
    }
}
