//! The nodes below `/folkmoot/suspended` store pieces of work. Release 0.1.1 has written these names and
//! values, so they must never change.

use folkmoot_core::execution::Work;
use folkmoot_proto::{MapId, MountId, RequestId, SessionId, Ticket};

#[test]
fn each_kind_of_work_keeps_its_name_and_its_json() {
    let (session, id) = (SessionId(1), RequestId(2));
    let (mount, ticket, map) = (MountId(3), Ticket(4), MapId(5));
    let [name, path, group] = ["tick", "/zk/a", "shards"].map(str::to_owned);
    #[rustfmt::skip]
    let stored = [
        (Work::Request { session, id }, "request-0dd0c50d5c37e307", r#"{"work":"request","session":1,"id":2}"#),
        (Work::Connection, "connection-df9b706c1ff0a621", r#"{"work":"connection"}"#),
        (Work::SessionEnd { session }, "session-end-7fdfb7bbf5bf451a", r#"{"work":"session-end","session":1}"#),
        (Work::Events { mount }, "events-4c0c144699dd0e3b", r#"{"work":"events","mount":3}"#),
        (Work::Wait { ticket }, "wait-f5ed79a6e6b39480", r#"{"work":"wait","ticket":4}"#),
        (Work::Timer { mount, name }, "timer-d748ce42d575d311", r#"{"work":"timer","mount":3,"name":"tick"}"#),
        (Work::Deadlines, "deadlines-92ce630813c6b78b", r#"{"work":"deadlines"}"#),
        (Work::PolicyRequests, "policy-requests-f7af5313dcdc6862", r#"{"work":"policy-requests"}"#),
        (Work::Node { path }, "node-16ea8407f5ff0d7c", r#"{"work":"node","path":"/zk/a"}"#),
        (Work::Nodes, "nodes-c934708fb89fbf0f", r#"{"work":"nodes"}"#),
        (Work::Map { map }, "map-bb8e2e96e1080eb5", r#"{"work":"map","map":5}"#),
        (Work::Maps, "maps-94d0d57a75bd3490", r#"{"work":"maps"}"#),
        (Work::HiddenMaps, "hidden-maps-27dea2a3b5bfc0ea", r#"{"work":"hidden-maps"}"#),
        (Work::Members { group }, "members-6dddb89c962b2287", r#"{"work":"members","group":"shards"}"#),
        (Work::Retention, "retention-8ad432c2bedbe7c7", r#"{"work":"retention"}"#),
        (Work::Uploads, "uploads-e3960a2770a91a02", r#"{"work":"uploads"}"#),
        (Work::Servers, "servers-2de7efc7291738ba", r#"{"work":"servers"}"#),
        (Work::FailureDetection, "failure-detection-b50b99e91dc375b8", r#"{"work":"failure-detection"}"#),
        (Work::Inspection, "inspection-e4a7f6aa9c7819fc", r#"{"work":"inspection"}"#),
        (Work::Suspensions, "suspensions-c9c834a0e3fa0e8a", r#"{"work":"suspensions"}"#),
        (Work::OutsideChanges, "outside-changes-b6d43d9c3e9bdbf9", r#"{"work":"outside-changes"}"#),
    ];
    for (work, name, json) in stored {
        assert_eq!(work.name(), name);
        assert_eq!(work.to_string(), json);
        assert_eq!(serde_json::from_str::<Work>(json).unwrap(), work);
    }
}
