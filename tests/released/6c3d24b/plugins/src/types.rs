//! The public types of the SDK and the test kernel. This module only has to compile.

use std::borrow::Cow;
use std::fmt::Debug;
use std::hash::Hash;

use serde::Serialize;
use serde::de::DeserializeOwned;

mod recipes {
    use folkmoot_sdk::context::*;
    use folkmoot_sdk::event::*;
    use folkmoot_sdk::fair_queue::*;
    use folkmoot_sdk::host::*;
    use folkmoot_sdk::ids::*;
    use folkmoot_sdk::operation::*;
    use folkmoot_sdk::rejection::*;

    use super::*;

    structs! {
        CallContext [Copy, Debug, Eq] { session: Option<SessionId>, zxid: Zxid, now: LogTime }
        Created [Clone, Debug, Eq] { zxid: Zxid, name: String }
        Grant [Clone, Debug, Eq, Serialize, DeserializeOwned] { token: Zxid, guard: String }
        Node [Clone, Debug, Eq] { data: Vec<u8>, stat: Stat }
        Rejection [Clone, Debug, Eq] {
            code: String, message: String, details: Vec<(String, String)>,
        }
        Stat [Copy, Debug, Default, Eq] {
            czxid: Zxid, mzxid: Zxid, pzxid: Zxid, version: u64, cversion: u64,
            owner: Option<SessionId>, children: u64,
        }
    }

    enums! {
        Entered [Clone, Debug, Eq] { Done(inner: Outcome), WouldWait }
        Event [Clone, Debug, Eq] {
            SessionClosed { session: SessionId, removed: Vec<String> },
            WaitEnded { ticket: Ticket, session: SessionId, cause: WaitEndCause, memo: Vec<u8> },
            Timer { name: String, due: LogTime, payload: Vec<u8> }, Resync, ConfigurationChanged,
            Other { kind: String, payload: Vec<u8> },
        }
        MaxWait [Copy, Debug, Default, Eq, DeserializeOwned] { Unlimited, Millis(inner: u64) }
        Outcome [Clone, Debug, Eq] {
            Reply(inner: Vec<u8>), Wait { deadline: Option<LogTime>, memo: Vec<u8> },
        }
        TreeError [Clone, Debug, Eq] {
            BadPath, NoNode, NodeExists, NoParent, NotEmpty, BadVersion { actual: u64 },
            EphemeralParent, OwnerSessionClosed, TooLarge { what: String }, Other(inner: String),
        }
        WaitEndCause [Clone, Debug, Eq] { Deadline, SessionEnded, Cancelled, Other(inner: String) }
    }

    numbers! { LogTime, SessionId, Ticket, Zxid }
}

mod rebalancers {
    use folkmoot_sdk::rebalancer::*;

    use super::*;

    structs! {
        Assignment [Copy, Debug, Eq] {
            partition: PartitionRow, members: &[MemberRow], priority: u32, reason: &str,
        }
        Held [Copy, Debug, Default, Eq] { count: u32, leads: u32, weights: Weights }
        Load [Copy, Debug, PartialEq] { value: f64, age_ms: u64 }
        Member [Clone, Debug, PartialEq] {
            name: String, key: u64, liveness: Liveness, since_ms: u64, capacity: Weights,
            topology: String, intent: Intent, max: Option<u32>,
        }
        Move [Copy, Debug, Eq] {
            id: u64, partition: PartitionRow, from: Option<MemberRow>, to: MemberRow,
            state: MoveState,
        }
        Partition [Copy, Debug] {
            row: PartitionRow, spec: &PartitionSpec, replicas: &[Replica], allowed: &[MemberRow],
        }
        PartitionSpec [Clone, Debug, PartialEq] {
            id: u64, key: u64, copies: u32, weights: Weights, load: Option<Load>, move_cost: u64,
            idle_ms: u64, pin: Option<MemberRow>, affinity: Option<MemberRow>, frozen: bool,
            label: String,
        }
        Replica [Copy, Debug, Eq] { member: MemberRow, role: Role, ready: bool }
        Request [Clone, Debug, Default, Eq] {
            trigger: String, mode: Mode, budget: Option<u32>, seed: u64, now_ms: u64,
        }
        Score [Clone, Debug, PartialEq] { name: Cow<'static, str>, before: f64, after: f64 }
        Unplaced [Copy, Debug, Eq] { partition: PartitionRow, missing: u32, reason: &str }
    }

    enums! {
        Intent [Copy, Debug, Eq] { Serve, Cordon, Drain }
        Liveness [Copy, Debug, Eq] { Gone, Live, Away }
        Mode [Copy, Debug, Default, Eq] { Full, Place }
        MoveState [Copy, Debug, Eq] { UnderWay, Failed }
        Role [Copy, Debug, Eq] { Leader, Follower }
    }
}

mod detectors {
    use folkmoot_sdk::detector::*;

    use super::*;

    structs! {
        Arrivals [Copy, Debug, Default, PartialEq] { n: u32, mean_ms: f64, sd_ms: f64, p99_ms: f64 }
        Assessment [Clone, Debug, Default, PartialEq] {
            subjects: Vec<Subject>, samples: Vec<Sample>, zones: Vec<Zone>, observer: Observer,
        }
        Observer [Copy, Debug, Default, Eq] {
            since_elected_ms: u64, lag_ms: u64, stall_ms: u64, since_stall_ms: u64, fsync_ms: u64,
            backlog: u64,
        }
        Sample [Copy, Debug, Default, PartialEq] { subject: u32, interval_ms: f64 }
        Subject [Clone, Debug, Default, PartialEq] {
            key: u64, touch: u64, class: String, zone: Option<u32>, server: u64, age_ms: u64,
            silent_ms: u64, timeout_ms: u64, ceiling_ms: u64, state: State, arrivals: Arrivals,
            rtt_ms: f64, connection: Connection, declared_pause_ms: u64,
        }
        Verdict [Clone, Debug, Default, PartialEq] {
            key: u64, touch: u64, suspicion: f64, suspect: bool, hold_ms: u64, look_ms: u64,
            why: String,
        }
        Zone [Clone, Debug, Default, Eq] {
            name: String, population: u32, suspects: u32, expired: u32,
        }
    }

    enums! {
        Connection [Copy, Debug, Default, Eq] { Unknown, Open, Lost, Closed }
        State [Copy, Debug, Default, Eq] { Fine, Suspected, Held }
    }
}

mod tables {
    use folkmoot_sdk::table::*;

    use super::*;

    structs! {
        Column [Clone, Debug, PartialEq] { name: String, data: Data }
        Place [Clone, Debug, Eq] { table: String, column: String }
        Table [Clone, Debug, PartialEq] { name: String, rows: u32, columns: Vec<Column> }
    }

    enums! {
        Data [Clone, Debug, PartialEq] {
            U32s(inner: Vec<u32>), U64s(inner: Vec<u64>), F64s(inner: Vec<f64>),
            Strings(inner: Vec<String>), Other(inner: Vec<u8>),
        }
        TableError [Clone, Debug, Eq] {
            NoTable(inner: String), NoColumn(inner: Place),
            Mistyped { place: Place, wanted: &'static str, found: &'static str },
            Length { place: Place, wanted: usize, found: usize },
            NotFinite { place: Place, row: usize }, Offsets(inner: Place),
            NoRow { place: Place, row: usize, rows: u32 }, BadValue { place: Place, row: usize },
        }
    }
}

#[cfg(test)]
mod test_kernel {
    use folkmoot_sdk::prelude::*;
    use folkmoot_test_kernel::{Answer, Completion, Refusal};
    use serde_json::Value;

    use super::*;

    enums! {
        Answer [Clone, Debug, PartialEq] {
            Reply(inner: Value), Waits(inner: Ticket), Rejected(inner: Rejection),
            Refused(inner: Refusal),
        }
        Completion [Clone, Debug, PartialEq] {
            Reply(inner: Value), Rejected(inner: Rejection), Ended(inner: WaitEndCause),
        }
    }
}
