//! Operators list sessions, revoke grants and end sessions (rule R49), and clients write to the nodes
//! of plugins (rule R50).

use folkmoot_proto::client::{
    ClientFrame, Guard, Operation, Query, ReadOutcome, ServerFrame, TreeOperation,
};
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::reply::Reply;
use folkmoot_proto::session::{ClientProcess, KERNEL, REVOCATIONS, SessionInfo, SessionQuery};
use folkmoot_proto::{SessionId, Zxid};
use serde_json::{Value, json};

use super::clients::{Client, create, create_ephemeral, created, invoke, invoke_with, local_read};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View;

pub(super) fn kernel(operation: &str, arguments: &Value) -> Operation {
    invoke_with(KERNEL, operation, arguments.to_string().into_bytes())
}

fn code(reply: Reply) -> String {
    match reply {
        Ok(_) => "ok".to_owned(),
        Err(refusal) => refusal.kind().code().to_owned(),
    }
}

impl Cluster {
    fn token(&self, path: &str) -> Zxid {
        self.state(server(1)).grant(path).expect("a node")
    }

    #[track_caller]
    fn grant(&mut self, holder: &mut Client) {
        assert_eq!(self.call(holder, create_ephemeral("/grant")), created());
    }

    pub(super) fn revoke(&mut self, operator: &mut Client, path: &str) -> String {
        let arguments = json!({"path": path, "token": self.token(path)});
        code(self.call_again(operator, kernel("revoke", &arguments)))
    }

    fn is_open(&self, client: &Client) -> bool {
        self.state(server(1)).session(client.session).is_some()
    }

    /// Lets seconds pass, in each of which the clients send a heartbeat with that number.
    pub(super) fn beat(&mut self, clients: &[&Client], seconds: core::ops::Range<u64>) {
        for second in seconds {
            for client in clients {
                self.heartbeat(client, second);
            }
            self.pass_ms(1_000);
        }
    }

    fn sessions(&mut self, client: &Client, query: SessionQuery) -> Vec<SessionInfo> {
        self.frames(client);
        self.tell(client, local_read(1, Query::Sessions(Box::new(query))));
        match self.next_frame(client) {
            Some(ServerFrame::ReadReply {
                result: Ok(ReadOutcome::Sessions(sessions)),
                ..
            }) => sessions,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn open_as(&mut self, process: ClientProcess) -> Client {
        let (secret, stream) = (self.new_secret(), self.new_stream());
        let open = ClientFrame::OpenFor {
            secret,
            timeout_ms: 10_000,
            process: Box::new(process),
        };
        self.frame(server(2), stream, open);
        self.run();
        self.attached(server(2), stream, secret)
    }
}

/// Returns a cluster, the holder of `/grant`, and an operator.
pub(super) fn with_holder() -> (Cluster, Client, Client) {
    let mut cluster = Cluster::new(3);
    cluster.raise_feature_level();
    let (mut holder, operator) = (cluster.open(server(2)), cluster.open(server(3)));
    cluster.grant(&mut holder);
    (cluster, holder, operator)
}

#[test]
fn r49_a_holder_that_releases_keeps_its_session() {
    let (mut cluster, mut holder, mut operator) = with_holder();
    assert_eq!(cluster.revoke(&mut operator, "/grant"), "ok");
    cluster.beat(&[&holder, &operator], 0..13);
    assert_eq!(cluster.acknowledged(&holder).last(), Some(&9));
    let delete = TreeOperation::delete("/grant", None).into();
    assert!(cluster.call(&mut holder, delete).is_ok());
    // A later grant at the same path is not revoked.
    cluster.grant(&mut holder);
    let last = cluster.last_zxid();
    cluster.beat(&[&holder, &operator], 13..30);
    assert_eq!(cluster.last_zxid(), last, "no deadline is pending");
    assert_eq!(cluster.acknowledged(&holder).last(), Some(&29));
    assert!(cluster.call(&mut holder, Operation::CloseSession).is_ok());
    assert!(
        cluster
            .state(server(1))
            .children(REVOCATIONS, None, 9)
            .is_empty()
    );
    assert_same_state(&cluster);
}

#[test]
fn r49_a_revocation_outlasts_its_leader_and_is_not_prolonged() {
    let (mut cluster, holder, mut operator) = with_holder();
    assert_eq!(cluster.revoke(&mut operator, "/grant"), "ok");
    cluster.beat(&[&holder, &operator], 0..8);
    assert_eq!(cluster.revoke(&mut operator, "/grant"), "ok");
    cluster.beat(&[&holder, &operator], 8..12);
    // The log clock continues from the last transaction.
    assert!(cluster.call_again(&mut operator, Operation::Sync).is_ok());
    cluster.elect(server(2));
    cluster.beat(&[&holder, &operator], 12..21);
    assert!(
        cluster.is_open(&holder),
        "a new leader waits for a whole timeout"
    );
    cluster.beat(&[&holder, &operator], 21..23);
    assert_eq!(cluster.acknowledged(&holder).last(), Some(&9));
    assert!(!cluster.is_open(&holder));
}

#[test]
fn r49_a_session_expires_after_its_lease_unless_that_is_skipped() {
    for (now, seconds) in [(false, 10), (true, 0)] {
        let (mut cluster, holder, mut operator) = with_holder();
        let expire = kernel("expire", &json!({"session": holder.session, "now": now}));
        assert_eq!(code(cluster.call(&mut operator, expire)), "ok");
        let mut open_for = 0;
        while cluster.is_open(&holder) && open_for < 20 {
            cluster.beat(&[&holder, &operator], open_for..open_for + 1);
            open_for += 1;
        }
        assert!((seconds..=seconds + 1).contains(&open_for), "{open_for}");
        assert_eq!(cluster.acknowledged(&holder), [0; 0]);
        let ended = ServerFrame::SessionEnded { expired: true };
        assert_eq!(cluster.frames(&holder), [ended]);
    }
}

#[test]
fn r49_wrong_demands_are_refused() {
    let (mut cluster, _, mut operator) = with_holder();
    assert_eq!(cluster.call(&mut operator, create("/plain")), created());
    assert_eq!(cluster.revoke(&mut operator, "/plain"), "not-a-grant");
    assert_eq!(
        cluster.revoke(&mut operator, "/folkmoot/limits"),
        "reserved"
    );
    for (operation, arguments, expected) in [
        (
            "revoke",
            json!({"path": "/grant", "token": 1}),
            "guard-failed",
        ),
        ("revoke", json!({"path": "grant", "token": 1}), "bad-path"),
        ("revoke", json!({"path": "/grant"}), "bad-arguments"),
        ("expire", json!({"session": 999}), "unknown-session"),
        (
            "expire",
            json!({"session": operator.session}),
            "own-session",
        ),
        ("other", json!({}), "unknown-operation"),
    ] {
        let reply = cluster.call(&mut operator, kernel(operation, &arguments));
        assert_eq!(code(reply), expected);
    }
}

/// A server of an earlier release could not apply the entries.
#[test]
fn r5_revocations_and_processes_wait_for_the_feature_level() {
    let mut cluster = Cluster::new(3);
    let process = ClientProcess::new(Some("host".to_owned()), 7, None);
    let mut early = cluster.open_as(process.clone());
    cluster.grant(&mut early);
    assert_eq!(cluster.revoke(&mut early, "/grant"), "upgrade-needed");
    cluster.raise_feature_level();
    let mut late = cluster.open_as(process.clone());
    assert_eq!(cluster.revoke(&mut late, "/grant"), "ok");
    let listed = cluster.sessions(&late, SessionQuery::After(SessionId::ZERO));
    let processes: Vec<_> = listed
        .iter()
        .map(|info| (info.id, info.process.clone()))
        .collect();
    assert_eq!(
        processes,
        [
            (early.session, ClientProcess::default()),
            (late.session, process)
        ]
    );
    assert_eq!(listed[0].revoked, ["/grant"]);
    assert_eq!(
        cluster.sessions(&late, SessionQuery::After(late.session)),
        []
    );
    let shown = cluster.sessions(&late, SessionQuery::WithPaths(early.session));
    assert_eq!(shown[0].paths, Some(vec!["/grant".to_owned()]));
    assert!(
        cluster
            .call_again(&mut late, Operation::CloseSession)
            .is_ok()
    );
    let opener = crate::state::Key::Opener(late.session);
    assert_eq!(cluster.state(server(3)).value(&opener), None);
}

#[test]
fn r50_a_write_below_a_mount_reaches_its_plugin() {
    let mut cluster = Cluster::new(1);
    cluster.raise_feature_level();
    let mut client = cluster.open(server(1));
    cluster.install_and_mount(&mut client, "hostile", "/h");
    let received =
        |cluster: &mut Cluster| core::mem::take(&mut cluster.server(server(1)).plugins.received);
    assert_eq!(cluster.call(&mut client, create("/hx")), created());
    assert_eq!(received(&mut cluster), []);
    for write in [
        create("/h/a"),
        TreeOperation::set("/h/a", "x", None).into(),
        Operation::Multi(vec![TreeOperation::delete("/h/a", None)]),
        create("/h/receipt"),
    ] {
        assert!(cluster.call(&mut client, write).is_ok());
        assert_eq!(received(&mut cluster), [MountEvent::Resync]);
    }
    let path = "/h/receipt".to_owned();
    let token = cluster.token(&path);
    let delete = TreeOperation::delete(&path, None).into();
    assert!(
        cluster
            .call_guarded(&mut client, vec![Guard { path, token }], delete)
            .is_ok()
    );
    let paths = vec!["receipt".to_owned()];
    assert_eq!(received(&mut cluster), [MountEvent::NodesChanged { paths }]);
}

#[test]
fn r50_the_node_of_a_waiting_request_is_protected() {
    let mut cluster = Cluster::new(1);
    let (mut holder, mut waiter) = (cluster.open(server(1)), cluster.open(server(1)));
    cluster.install_and_mount(&mut holder, "lock", "/l");
    assert!(cluster.call(&mut holder, invoke("/l", "acquire")).is_ok());
    cluster.call_waiting(&mut waiter, invoke("/l", "acquire"));
    let entries = cluster.state(server(1)).children("/l/queue", None, 9);
    let entry = format!("/l/queue/{}", entries[0]);
    for write in [
        TreeOperation::delete(&entry, None),
        TreeOperation::set(&entry, "", None),
    ] {
        let refusal = cluster
            .call(&mut holder, write.into())
            .expect_err("refused");
        let advice = format!("folkmoot session expire {}", waiter.session);
        assert!(refusal.to_string().contains(&advice), "{refusal}");
    }
}
