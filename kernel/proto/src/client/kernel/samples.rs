//! The samples that are too long for their rows. Their fields differ from each other, so that the golden
//! files show where each one is encoded.

use crate::client::{
    Comparison, NewTtl, NodeKind, Put, Relation, Step as TxnStep, Test, TreeOperation, Txn,
    WriteMode,
};
use crate::group_call::{AcceptLoss, Decline, DeclineKind, DeclinePartitions};
use crate::import::{Apply, CopiedNode, Original, Record, Seen, Side, Step, Transfer};
use crate::partition::{
    ChooseReplica, DeclareMap, EnsureMap, Layout, MapData, MapSettings, OnLoss, PartitionId,
    PolicyConfig, WithdrawFollowers, Withdrawal,
};
use crate::replacement::{ChangePlugin, ReplacePlugin, Replacement};
use crate::zookeeper::Life;
use crate::{Digest, WallTime, Zxid};

pub(super) fn node() -> CopiedNode {
    CopiedNode {
        path: "/zk/a".into(),
        ..CopiedNode::default()
    }
}

pub(super) fn declines() -> DeclinePartitions {
    let kinds = [
        DeclineKind::Failed,
        DeclineKind::GiveBack,
        DeclineKind::Unready,
        DeclineKind::Unserved,
    ];
    let decline = |kind| Decline {
        partition: PartitionId(1),
        kind,
        token: Some(Zxid(2)),
    };
    DeclinePartitions {
        group: "g".into(),
        member: "a".into(),
        declines: kinds.map(decline).into(),
    }
}

pub(super) fn declare_map() -> DeclareMap {
    DeclareMap {
        map: ensure_map(),
        data: MapData {
            holds_data: Some(true),
            min_replicas: Some(2),
        },
    }
}

pub(super) fn choose_replica() -> ChooseReplica {
    let loss = AcceptLoss {
        group: "g".into(),
        partitions: vec![PartitionId(3)],
        seen: Zxid(9),
    };
    let member = "b".into();
    ChooseReplica { loss, member }
}

pub(super) fn withdraw_followers() -> WithdrawFollowers {
    WithdrawFollowers {
        group: "g".into(),
        member: "a".into(),
        withdrawals: vec![Withdrawal {
            partition: PartitionId(1),
            token: Zxid(2),
            follower: "b".into(),
            incarnation: Zxid(3),
        }],
    }
}

pub(super) fn apply() -> Apply {
    let record = Record {
        id: 1,
        run: 2,
        root: "/zk".into(),
        begun: Zxid(3),
        finished: Zxid(4),
        checked: Zxid(5),
    };
    let seen = Seen {
        czxid: Zxid(6),
        mzxid: Zxid(7),
        version: 8,
        acl_version: 9,
    };
    let full = CopiedNode {
        data: Some(vec![10]),
        acl_version: 11,
        life: Some(Life::Unlimited),
        next_child: Some(12),
        ..node()
    };
    let steps = vec![
        Step::Create {
            node: full,
            is_revived: true,
        },
        Step::Change {
            node: node(),
            seen,
            is_successor: true,
        },
        Step::Delete {
            path: "/zk/b".into(),
            seen,
        },
        Step::Limit {
            path: "/zk/c".into(),
            ctime: WallTime(13),
            life: Life::Container,
        },
    ];
    Apply {
        record: Some(record),
        marks: Some(vec![14]),
        steps,
    }
}

pub(super) fn replace_plugin() -> ReplacePlugin {
    let replacement = Replacement {
        digest: Digest([1; 32]),
        config: Some("{}".into()),
        if_version: Some(Zxid(2)),
        force: true,
        dry_run: false,
    };
    ReplacePlugin {
        mount: "/a".into(),
        replacement,
    }
}

pub(super) fn change_plugin() -> ChangePlugin {
    let ReplacePlugin { mount, replacement } = replace_plugin();
    ChangePlugin::new(&mount, replacement)
}

pub(super) fn ensure_map() -> EnsureMap {
    let settings = MapSettings {
        replicas: Some(1),
        readiness: Some(true),
        offline_delay_ms: Some(2),
        prepare_timeout_ms: Some(3),
        revoke_timeout_ms: Some(4),
        min_residence_ms: Some(5),
        moves_in_flight_max: Some(6),
        member_moves_in_flight_max: Some(7),
        balance_per_minute: Some(8),
        recovery_per_minute: Some(9),
        approval_percent: Some(10),
        on_loss: Some(OnLoss::Continue),
        min_partitions: Some(11),
        max_partitions: Some(12),
        fixed_ranges: true,
    };
    let policy = |byte| PolicyConfig {
        digest: Digest([byte; 32]),
        configuration: "{}".into(),
    };
    EnsureMap {
        group: "g".into(),
        layout: Some(Layout::Ranges(13)),
        only_new: true,
        settings,
        policy: Some(policy(14)),
        if_policy: Some(policy(15)),
    }
}

pub(super) fn transfer() -> Transfer {
    Transfer {
        root: "/zk/a".into(),
        except: vec!["/zk/a/b".into()],
        to: Some(Side::Cluster),
        original: Some(Original::new("/a", vec![4], true)),
    }
}

pub(super) fn put() -> Put {
    Put {
        parents: true,
        ttl: NewTtl::Millis(7),
        ..Put::new("/a/b", "v")
    }
}

pub(super) fn txn() -> Txn {
    let tests = [
        Test::Exists(true),
        Test::Version(Relation::Equal, 1),
        Test::Czxid(Relation::NotEqual, Zxid(2)),
        Test::Mzxid(Relation::Less, Zxid(3)),
        Test::Value(Relation::Greater, b"v".to_vec()),
    ];
    let compare = |test| Comparison {
        path: "/a".into(),
        test,
    };
    let write = |mode| TreeOperation::write("/b", "w", mode, Some(4));
    let operations = [
        TreeOperation::check("/c", Some(5)),
        TreeOperation::create("/d", "x", NodeKind::EPHEMERAL),
        TreeOperation::set("/e", "y", Some(6)),
        TreeOperation::delete("/f", None),
        write(WriteMode::Create(NodeKind::PERSISTENT_SEQUENTIAL)),
        write(WriteMode::Restore),
        write(WriteMode::Set { expected: Some(8) }),
    ];
    let without_ttl = Put {
        ttl: NewTtl::Remove,
        ..Put::new("/h", "")
    };
    Txn {
        comparisons: tests.map(compare).into(),
        then: operations.map(TxnStep::Tree).into(),
        otherwise: vec![
            TxnStep::Put(Put::new("/g", "z")),
            TxnStep::Put(without_ttl),
            TxnStep::Get { path: "/i".into() },
        ],
    }
}
