//! The sessions that a recipe can see.

use folkmoot_proto::SessionId;
use folkmoot_proto::client::Operation;
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::reply::Outcome;

use super::super::clients::{create_ephemeral, invoke, invoke_with};
use super::*;
use crate::plugin::{CallResult, GuestCall, GuestOutcome, TxnView};
use crate::state::View;

const UNKNOWN: &str = "closed, None, no buyer, not followed, the owner is not an open session";
const ONLY_OPEN: &str = "open, None, no buyer, not followed, the owner is not an open session";
const BUYER: &str = "open, Some(\"shop/web\"), buyer, followed, owner";

/// A recipe that reports on the session in the payload. `evict` first deletes the node `own`, and
/// `serve` completes the wait of the transaction before. An ended wait leaves its report in `ended`.
pub(in crate::execution::tests) fn probe(view: &mut TxnView, call: GuestCall) -> CallResult {
    let (operation, payload) = match call {
        GuestCall::Invoke { operation, payload } => (operation, payload),
        GuestCall::OnEvent {
            event: MountEvent::WaitEnded { session, .. },
        } => {
            let report = report(view, session);
            view.create("ended", report, None, false).expect("a node");
            return Ok(Ok(GuestOutcome::Done));
        }
        _ => return Ok(Ok(GuestOutcome::Done)),
    };
    let context = view.context();
    match operation.as_str() {
        "wait" => {
            let (deadline, memo) = (Some(context.now.plus_millis(100)), Vec::new());
            return Ok(Ok(GuestOutcome::Wait { deadline, memo }));
        }
        "follow" => assert!(view.follow(context.session.expect("a caller"))),
        "evict" => view.delete("own", None).expect("a node"),
        "serve" => {
            let ticket = folkmoot_proto::Ticket(context.zxid.0 - 1);
            assert!(view.complete(ticket, Ok(Vec::new())));
        }
        _ => {}
    }
    let session = SessionId(payload.try_into().map_or(0, u64::from_be_bytes));
    Ok(Ok(GuestOutcome::Reply(report(view, session))))
}

fn report(view: &mut TxnView, session: SessionId) -> Vec<u8> {
    let word = |is_so, yes, no| if is_so { yes } else { no };
    let open = word(view.session_is_open(session), "open", "closed");
    let identity = view.identity(session);
    let role = word(view.has_role(session, "buyer"), "buyer", "no buyer");
    let follows = view.dry_run(|view| view.follow(session));
    let followed = word(follows, "followed", "not followed");
    let created = view.dry_run(|view| view.create("n", Vec::new(), Some(session), false));
    let owner = created.map_or_else(|error| error.to_string(), |_| "owner".to_owned());
    format!("{open}, {identity:?}, {role}, {followed}, {owner}").into_bytes()
}

/// A cluster with the recipe at `/pay` and at `/shop`.
struct Probed {
    cluster: Cluster,
    root: Client,
    pay: Client,
    web: Client,
}

impl Probed {
    fn new() -> Self {
        let (mut cluster, mut root) = two_teams();
        let digest = cluster.install(&mut root, "probe");
        cluster.mount(&mut root, "/pay", digest);
        cluster.mount(&mut root, "/shop", digest);
        let (pay, web) = (
            open(&mut cluster, "pay/api"),
            open(&mut cluster, "shop/web"),
        );
        Self {
            cluster,
            root,
            pay,
            web,
        }
    }

    fn ask(&mut self, operation: &str, about: SessionId) -> String {
        ask(&mut self.cluster, &mut self.pay, operation, about)
    }

    fn about_web(&mut self, operation: &str) -> String {
        self.ask(operation, self.web.session)
    }
}

fn ask(cluster: &mut Cluster, client: &mut Client, operation: &str, about: SessionId) -> String {
    let payload = about.0.to_be_bytes().to_vec();
    match cluster.call(client, invoke_with("/pay", operation, payload)) {
        Ok(Outcome::Invoked(report)) => String::from_utf8(report).expect("a text"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn r56_a_session_of_another_team_looks_like_one_that_has_ended() {
    let mut probed = Probed::new();
    let cluster = &mut probed.cluster;
    let (mut other, mut ended) = (open(cluster, "shop/job"), open(cluster, "pay/old"));
    cluster.call_ok(&mut ended, Operation::CloseSession);
    cluster.call_ok(&mut other, invoke("/shop", "follow"));
    cluster.call_ok(&mut other, create_ephemeral("/shop/own"));
    cluster.call_waiting(&mut other, invoke("/shop", "wait"));
    assert_eq!(probed.ask("report", ended.session), UNKNOWN);
    assert_eq!(probed.ask("report", other.session), UNKNOWN);
}

#[test]
fn r56_the_right_to_call_reveals_only_that_a_session_is_open() {
    let mut probed = Probed::new();
    let Probed { cluster, web, .. } = &mut probed;
    let session = web.session;
    assert_eq!(ask(cluster, web, "report", session), BUYER);
    cluster.call_ok(web, create_ephemeral("/shop/own"));
    cluster.call_ok(web, invoke("/shop", "follow"));
    cluster.call_waiting(web, invoke("/shop", "wait"));
    assert_eq!(probed.about_web("report"), ONLY_OPEN);
    assert_eq!(probed.ask("report", probed.root.session), ONLY_OPEN);
}

#[test]
fn r56_a_session_that_waits_is_known_until_the_end_of_the_call_that_serves_it() {
    for operation in ["report", "serve"] {
        let mut probed = Probed::new();
        (probed.cluster).call_waiting(&mut probed.web, invoke("/pay", "wait"));
        assert_eq!(probed.about_web(operation), BUYER);
        probed.cluster.pass_ms(200);
        assert_eq!(probed.about_web("report"), ONLY_OPEN);
        let ended = probed.cluster.state(server(1)).node("/pay/ended");
        let expected = (operation == "report").then_some(BUYER.as_bytes());
        assert_eq!(ended.map(|node| node.data), expected);
    }
}

#[test]
fn r56_an_owner_is_known_until_the_end_of_the_call_that_deletes_its_node() {
    let mut probed = Probed::new();
    (probed.cluster).call_ok(&mut probed.root, create_ephemeral("/pay/own"));
    let known = "open, Some(\"root\"), no buyer, followed, owner";
    for (operation, report) in [("report", known), ("evict", known), ("report", ONLY_OPEN)] {
        assert_eq!(probed.ask(operation, probed.root.session), report);
    }
}

#[test]
fn r56_a_followed_session_gets_nodes_only_while_it_may_call() {
    let mut probed = Probed::new();
    (probed.cluster).call_ok(&mut probed.web, invoke("/pay", "follow"));
    assert_eq!(probed.about_web("report"), BUYER);
    let without = TEAMS.replace(r#"["shop/web"]"#, "[]");
    probed.cluster.apply(&mut probed.root, &without);
    let report = "open, Some(\"shop/web\"), no buyer, followed, the owner is not an open session";
    assert_eq!(probed.about_web("report"), report);
}

#[test]
fn r56_without_a_document_all_sessions_are_known() {
    let (mut cluster, mut client) = Cluster::with_mount("probe", "/pay");
    let other = cluster.open(server(1));
    assert_eq!(
        ask(&mut cluster, &mut client, "report", other.session),
        "open, Some(\"client\"), no buyer, followed, owner"
    );
}
