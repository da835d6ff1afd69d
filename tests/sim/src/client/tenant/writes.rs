//! A tenant's writes, one generator for each kind.

use folkmoot_proto::access::{Revocations, SetAccess};
use folkmoot_proto::client::{KernelOperation, NodeKind, Operation, TreeOperation};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::group::GroupConfig;
use folkmoot_proto::group_call::{
    AddPartitions, ConfigureGroup, CordonMember, Decline, DeclineKind, DeclinePartitions,
    DropPartitions, MergeRanges, NewPartition, SplitRange,
};
use folkmoot_proto::import::ZXID_MAX;
use folkmoot_proto::limits::UPLOAD_CHUNK_BYTES_MIN;
use folkmoot_proto::replacement::{ChangePlugin, ReplacePlugin, Replacement};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::Call;
use folkmoot_proto::{Digest, RequestId, Ticket, Zxid};
use serde_json::json;

use super::{Tenant, conditional, groups, nodes};
use crate::client::session::Session;
use crate::dice::Dice;
use crate::invariants::plugins::payload;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::{KernelKind, WriteKind};
use crate::runtime::Known;
use crate::yard::{LOCKS, LOCKS_CONFIGURATION, LONG, SPARE, Spare, TRAP, YARD, prefix_of};

fn weight(kind: WriteKind) -> u64 {
    match kind {
        WriteKind::Kernel => 28,
        WriteKind::Tree => 24,
        WriteKind::Invoke => 20,
        WriteKind::Map | WriteKind::ZooKeeper => 16,
        WriteKind::Group | WriteKind::Install => 10,
        WriteKind::Mount | WriteKind::RemoveComponent | WriteKind::Multi => 6,
        WriteKind::Unmount | WriteKind::ZooKeeperCall => 3,
        _ => 1,
    }
}

impl Tenant {
    /// Returns one write, or several that belong together.
    pub(super) fn write(&mut self, oracle: &Oracle, session: &Session) -> Vec<Operation> {
        let dice = &mut self.dice;
        let kind = match WriteKind::draw_by(dice, weight) {
            // Most calls would otherwise find nothing mounted.
            WriteKind::Invoke if !oracle.mounted.contains_key(LOCKS) && dice.chance(500) => {
                WriteKind::Mount
            }
            kind => kind,
        };
        vec![match kind {
            WriteKind::Tree => nodes::tree(dice).into(),
            WriteKind::Multi => {
                Operation::Multi((0..dice.below(4)).map(|_| nodes::tree(dice)).collect())
            }
            WriteKind::Sync => Operation::Sync,
            WriteKind::Kernel => {
                let Some(call) = call_kernel(dice, oracle) else {
                    return Vec::new();
                };
                let skips = matches!(&call, Operation::Kernel(call) if call.name() == "skip-event");
                // One of these writes queues the event.
                let path = format!("{SPARE}/skipped");
                let create = TreeOperation::create(&path, [], NodeKind::PERSISTENT);
                let writes = [TreeOperation::delete(&path, None), create].map(Operation::from);
                return writes.into_iter().filter(|_| skips).chain([call]).collect();
            }
            WriteKind::Invoke if dice.chance(30) => {
                return vec![invoke(SPARE, TRAP, Vec::new()); 4];
            }
            WriteKind::Invoke => {
                let (mount, operation, payload) = call(dice, oracle, session);
                invoke(mount, operation, payload)
            }
            WriteKind::ZooKeeperCall => {
                let (mount, operation, argument) = call(dice, oracle, session);
                Operation::ZooKeeperCall(Box::new(Call {
                    identities: nodes::identities(dice),
                    mount: mount.to_owned(),
                    operation: operation.to_owned(),
                    argument,
                }))
            }
            WriteKind::CancelWait => Operation::CancelWait {
                request: session.asked.keys().next().map_or(RequestId(1), |id| *id),
            },
            // The library acknowledges the tickets that exist.
            WriteKind::AcknowledgeCompletions => Operation::AcknowledgeCompletions {
                tickets: vec![Ticket(0); dice.below(9) as usize],
            },
            WriteKind::CloseSession => Operation::CloseSession,
            // An upload that is out of order, or that nobody finishes.
            WriteKind::UploadChunk => chunks(Spare::Large).swap_remove(dice.below(2) as usize),
            WriteKind::Install => {
                let spare = Spare::draw(dice);
                let install = Operation::Install {
                    digest: spare.digest(),
                    name: format!("{}{}", prefix_of(self.number), dice.below(2)),
                };
                let is_installed = oracle.components.names(spare.digest()).is_some();
                let upload = chunks(spare).into_iter().filter(|_| !is_installed);
                return upload.chain([install]).collect();
            }
            WriteKind::RemoveComponent => Operation::RemoveComponent {
                digest: Spare::draw(dice).digest(),
            },
            WriteKind::Mount => {
                let (path, digest, config) = mount(dice);
                Operation::Mount {
                    path,
                    digest,
                    config,
                }
            }
            WriteKind::CheckMount => {
                let (path, digest, config) = mount(dice);
                Operation::CheckMount {
                    path,
                    digest,
                    config,
                }
            }
            WriteKind::Unmount => Operation::Unmount {
                path: match dice.below(4) {
                    0 => LOCKS.to_owned(),
                    1 => format!("{SPARE}/0"),
                    _ => SPARE.to_owned(),
                },
            },
            WriteKind::Shadow => {
                let (mount, digest) = match dice.below(3) {
                    0 => (groups::group(dice), groups::policy(dice, 500).digest),
                    1 => (LOCKS.to_owned(), Known::Lock.digest()),
                    _ => (SPARE.to_owned(), Known::Counter.digest()),
                };
                Operation::Shadow {
                    mount,
                    digest,
                    millis: dice.between(100, 1_500) as u32,
                }
            }
            WriteKind::Group => groups::of_member(dice),
            WriteKind::Map => groups::of_map(dice, oracle),
            WriteKind::SetDetector => Operation::SetDetector {
                group: groups::group(dice),
                choice: dice.chance(700).then(|| groups::policy(dice, 800)),
            },
            WriteKind::CheckPolicy => Operation::CheckPolicy {
                choice: groups::policy(dice, 500),
            },
            WriteKind::ZooKeeper => nodes::zookeeper(dice),
        }]
    }
}

fn invoke(mount: &str, operation: &str, payload: Vec<u8>) -> Operation {
    Operation::Invoke {
        mount: mount.to_owned(),
        operation: operation.to_owned(),
        payload,
    }
}

fn chunks(spare: Spare) -> Vec<Operation> {
    let (bytes, digest) = (spare.bytes(), spare.digest());
    let offsets = (0..).step_by(UPLOAD_CHUNK_BYTES_MIN);
    let chunks = bytes.chunks(UPLOAD_CHUNK_BYTES_MIN).zip(offsets);
    let upload = |(data, offset): (&[u8], u32)| Operation::UploadChunk {
        digest,
        size: bytes.len() as u32,
        offset,
        data: data.to_vec(),
    };
    chunks.map(upload).collect()
}

/// Returns the path, the component and the configuration of a mount.
fn mount(dice: &mut Dice) -> (String, Digest, Vec<u8>) {
    let (path, digest, config) = match dice.below(10) {
        0..5 => (LOCKS.to_owned(), Known::Lock.digest(), LOCKS_CONFIGURATION),
        5 if dice.chance(300) => (SPARE.to_owned(), groups::policy(dice, 500).digest, &[][..]),
        5 => (format!("{SPARE}/0"), Known::Counter.digest(), &[][..]),
        _ => (SPARE.to_owned(), Spare::draw(dice).digest(), &[][..]),
    };
    (path, digest, config.to_vec())
}

/// Returns the mount, the operation and the argument of a call.
fn call(
    dice: &mut Dice,
    oracle: &Oracle,
    session: &Session,
) -> (&'static str, &'static str, Vec<u8>) {
    if dice.chance(200) {
        return (SPARE, "add", payload(1));
    }
    let name = dice.below(2).to_string();
    let guard = format!("holders/{name}");
    let holder = oracle.tree.now(&format!("{LOCKS}/{guard}"));
    let per_mille = |owner| if owner == session.id { 600 } else { 50 };
    let (operation, argument) = match holder.filter(|node| dice.chance(per_mille(node.owner))) {
        Some(node) => ("release", json!({"guard": guard, "token": node.czxid})),
        None => {
            let wait_ms = dice.one_of(&[0, 2_000, 2_000]);
            ("acquire", json!({"name": name, "wait_ms": wait_ms}))
        }
    };
    (LOCKS, operation, argument.to_string().into_bytes())
}

fn call_kernel(dice: &mut Dice, oracle: &Oracle) -> Option<Operation> {
    let group = groups::group(dice);
    let kind = KernelKind::draw_by(dice, |kind| match kind {
        // It shares the draws of `Unknown`.
        KernelKind::TransferSubtree => 0,
        KernelKind::Txn => 30,
        KernelKind::Put => 12,
        KernelKind::ImportCopy => 8,
        // It shares the draws of `ImportCompare`, so that recorded seeds keep their worlds.
        KernelKind::AmendCluster => 0,
        // It shares the draws of `ReplacePlugin`.
        KernelKind::ChangePlugin => 0,
        KernelKind::RemoveName | KernelKind::SkipEvent => 4,
        KernelKind::SetAccess
        | KernelKind::Revoke
        | KernelKind::Unknown
        | KernelKind::Malformed => 1,
        _ => 2,
    });
    let (operation, payload) = match kind {
        KernelKind::Revoke => {
            let path = format!("{LOCKS}/holders/{}", dice.below(2));
            let revoke = json!({"path": path, "token": oracle.tree.now(&path)?.czxid});
            ("revoke", revoke.to_string().into_bytes())
        }
        KernelKind::Expire => {
            // Only tenants have nodes there, and they claim nothing that an early end could take.
            let tops = [LONG, YARD].into_iter();
            let mut nodes = tops.flat_map(|top| oracle.tree.below_at(top, oracle.zxid));
            let session = nodes.find_map(|(_, node)| node.owner)?;
            let expire = json!({"session": session, "now": dice.chance(500)});
            ("expire", expire.to_string().into_bytes())
        }
        KernelKind::RemoveName => {
            let digest = Spare::draw(dice).digest();
            let name = dice.pick(oracle.components.names(digest)?)?;
            let remove = json!({"digest": digest, "name": name});
            ("remove-name", remove.to_string().into_bytes())
        }
        KernelKind::SkipEvent => {
            let skip = json!({"mount": SPARE, "event": MountEvent::Resync.id()});
            ("skip-event", skip.to_string().into_bytes())
        }
        KernelKind::ReplacePlugin | KernelKind::ChangePlugin => {
            let (path, digest, _) = mount(dice);
            let mut replacement = Replacement::new(digest).dry_run(dice.chance(300));
            replacement.if_version = dice.chance(200).then_some(oracle.zxid);
            return Some(match oracle.zxid.0 % 2 {
                0 => ReplacePlugin::new(&path, replacement).into(),
                _ => ChangePlugin::new(&path, replacement).into(),
            });
        }
        KernelKind::SetAccess => ("set-access", same_document(oracle)),
        KernelKind::AddPartitions => {
            let partitions = vec![NewPartition::named(groups::partition_name(dice))];
            return Some(
                KernelOperation::AddPartitions(AddPartitions { group, partitions }).into(),
            );
        }
        KernelKind::DropPartitions => {
            let names = vec![groups::partition_name(dice)];
            return Some(KernelOperation::DropPartitions(DropPartitions { group, names }).into());
        }
        KernelKind::DeclinePartitions => {
            let decline = Decline {
                partition: groups::partition(dice),
                kind: dice.one_of(&[
                    DeclineKind::Failed,
                    DeclineKind::GiveBack,
                    DeclineKind::Unready,
                    DeclineKind::Unserved,
                ]),
                token: None,
            };
            let (member, declines) = (groups::member(dice), vec![decline]);
            return Some(
                KernelOperation::DeclinePartitions(DeclinePartitions {
                    group,
                    member,
                    declines,
                })
                .into(),
            );
        }
        KernelKind::CordonMember => {
            let (member, cordoned) = (groups::member(dice), dice.chance(300));
            return Some(
                KernelOperation::CordonMember(CordonMember {
                    group,
                    member,
                    cordoned,
                })
                .into(),
            );
        }
        KernelKind::LimitRanges => {
            let limits = json!({"min": dice.below(4), "max": dice.below(6)});
            let limit = json!({"group": group, "limits": dice.chance(800).then_some(limits)});
            ("limit-ranges", limit.to_string().into_bytes())
        }
        KernelKind::EnsureMap => {
            let settings = json!({"on_loss": dice.one_of(&["continue", "wait"])});
            let ensure = json!({"group": group, "layout": {"ranges": 3}, "settings": settings});
            ("ensure-map", ensure.to_string().into_bytes())
        }
        KernelKind::DeclareMap => {
            let map = json!({"group": group, "layout": {"ranges": 3}});
            let data = json!({"holds_data": dice.chance(500), "min_replicas": dice.below(3)});
            let declare = json!({"map": map, "data": data});
            ("declare-map", declare.to_string().into_bytes())
        }
        KernelKind::ChooseReplica => {
            let loss =
                json!({"group": group, "partitions": [groups::partition(dice)], "seen": u64::MAX});
            let choose = json!({"loss": loss, "member": groups::member(dice)});
            ("choose-replica", choose.to_string().into_bytes())
        }
        KernelKind::WithdrawFollowers => {
            let (partition, follower) = (groups::partition(dice), groups::member(dice));
            let one =
                json!({"partition": partition, "token": 1, "follower": follower, "incarnation": 1});
            let all = json!({"group": group, "member": groups::member(dice), "withdrawals": [one]});
            ("withdraw-followers", all.to_string().into_bytes())
        }
        KernelKind::SetOnLoss => {
            let set = json!({"group": group, "on_loss": dice.one_of(&["continue", "wait"])});
            ("set-on-loss", set.to_string().into_bytes())
        }
        KernelKind::AcceptLoss => {
            let accept =
                json!({"group": group, "partitions": [groups::partition(dice)], "seen": u64::MAX});
            ("accept-loss", accept.to_string().into_bytes())
        }
        KernelKind::SplitRange => {
            let (partition, points) = (groups::partition(dice), vec![dice.bits()]);
            return Some(
                KernelOperation::SplitRange(SplitRange {
                    group,
                    partition,
                    points,
                })
                .into(),
            );
        }
        KernelKind::MergeRanges => {
            let (partition, into) = (groups::partition(dice), groups::partition(dice));
            return Some(
                KernelOperation::MergeRanges(MergeRanges {
                    group,
                    partition,
                    into,
                })
                .into(),
            );
        }
        KernelKind::RemoveGroup => (
            "remove-group",
            json!({"group": group}).to_string().into_bytes(),
        ),
        KernelKind::ConfigureGroup => {
            let mut config = GroupConfig::default();
            config.retention_ms = dice.chance(700).then(|| dice.below(2_000));
            return Some(KernelOperation::ConfigureGroup(ConfigureGroup { group, config }).into());
        }
        KernelKind::ImportAdvance => {
            let floor = match dice.below(10) {
                0 => ZXID_MAX.0 + dice.below(2),
                1 => dice.below(oracle.zxid.0),
                _ => oracle.zxid.0 + dice.one_of(&[2, 1_000, 1 << 32, 1 << 53]),
            };
            ("import-advance", Zxid(floor).to_compact())
        }
        KernelKind::ImportCopy => ("import-copy", nodes::copied(dice, oracle).to_compact()),
        KernelKind::ImportApply => (
            "import-apply",
            nodes::import_step(dice, oracle).to_compact(),
        ),
        KernelKind::ImportRemove => ("import-remove", nodes::path(dice).to_compact()),
        KernelKind::ImportCompare | KernelKind::AmendCluster => {
            let compared = nodes::copied(dice, oracle).to_compact();
            match oracle.zxid.0 % 2 {
                0 => ("import-compare", compared),
                _ if oracle.zxid.0.is_multiple_of(3) => {
                    let limit = json!({"name": "views_max", "value": oracle.zxid.0});
                    let raise = json!({"raise-limit": limit});
                    ("amend-cluster", raise.to_string().into_bytes())
                }
                _ => ("amend-cluster", br#"{"retire":"backups"}"#.to_vec()),
            }
        }
        KernelKind::Unknown | KernelKind::TransferSubtree => match oracle.zxid.0 % 2 {
            0 => ("evict", b"{}".to_vec()),
            _ => (
                "transfer-subtree",
                br#"{"root":"/zk/yard","to":"cluster"}"#.to_vec(),
            ),
        },
        KernelKind::Put => return Some(conditional::put(dice).into()),
        KernelKind::Txn => return Some(conditional::txn(dice, oracle).into()),
        KernelKind::Malformed => (
            dice.one_of(&["revoke", "drop-partitions", "import-copy", "put", "txn"]),
            b"{".to_vec(),
        ),
    };
    Some(Operation::call(
        KERNEL.to_owned(),
        operation.to_owned(),
        payload,
    ))
}

/// Returns a [`SetAccess`] that changes no right. Without a document, its version never matches.
pub(super) fn same_document(oracle: &Oracle) -> Vec<u8> {
    let (version, document) = (oracle.documents.version(), oracle.documents.now().0);
    let change = SetAccess {
        revocations: Revocations::default(),
        expected: document.map_or(u64::MAX, |_| version),
        document: document.cloned().unwrap_or_default(),
    };
    serde_json::to_vec(&change).expect("a document is JSON")
}
