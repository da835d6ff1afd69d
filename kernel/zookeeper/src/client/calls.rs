//! Calls of recipes, whose results become nodes.
//!
//! A client deletes the same path to withdraw a call, and to discard its result. A grant thus stays
//! unacknowledged until the client reads it, and cannot be deleted before. Each later connection
//! finds the waits and the unread grants in the kernel (rule R11).

use folkmoot_core::mutation::{self, Mutation};
use folkmoot_proto::client::{Operation, ReadOutcome, ReadRefusal};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::zookeeper::{
    self, AclEntry, AclStat, Found, Identity, Life, NewNode, ReadKind, SUPER, WAITING_REQUESTS,
    WriteOperation, permission,
};
use folkmoot_proto::{RequestId, Ticket};
use ring::digest::{SHA256, digest};

use super::attachment::session_identity;
use super::{Client, Kind};
use crate::Shared;
use crate::records::{self, Call, Change, Item, Purpose, RESULTS, Request, kernel_path};
use crate::watches::Kinds;

/// The result of a call that the kernel keeps until it is acknowledged.
#[derive(Debug)]
pub(super) struct CallResult {
    pub(super) ticket: Ticket,
    pub(super) call: RequestId,
    pub(super) reply: Reply,
}

impl CallResult {
    /// Returns whether the result names a guard. It can be nested, as in a queue's deliveries.
    pub(super) fn is_grant(&self) -> bool {
        let Ok(Outcome::Invoked(result)) = &self.reply else {
            return false;
        };
        str::from_utf8(result).is_ok_and(|json| json.contains("\"guard\""))
    }
}

/// A call through which the session can hold something without the client having seen it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pending {
    Waiting(RequestId),
    Unread(Ticket),
}

impl Client {
    pub(super) fn begin_call(&mut self, call: Call, cx: &mut Shared) -> Kind {
        let request = zookeeper::Call {
            identities: self.identities.clone(),
            mount: call.mount,
            operation: call.operation,
            argument: call.argument,
        };
        self.write(Operation::ZooKeeperCall(Box::new(request)), cx);
        self.note_wait(self.writes.last);
        Kind::Call(call.change)
    }

    fn note_wait(&mut self, id: RequestId) {
        self.pending
            .insert(self.result_path(id), Pending::Waiting(id));
    }

    /// Reads the waits of a resumed session. This server has applied all its earlier requests.
    pub(super) fn find_waits(&mut self, cx: &mut Shared) {
        if mutation::is_on(Mutation::EarlierCallsForgotten) {
            return;
        }
        let id = self.reading.next_ids(1);
        self.waits_read = Some(id);
        let read = zookeeper::Read {
            identities: self.identities.clone(),
            path: WAITING_REQUESTS.to_owned(),
            kind: ReadKind::Ephemerals,
        };
        self.read(id, vec![read], (usize::MAX, usize::MAX), cx);
    }

    pub(super) fn handle_waits(
        &mut self,
        result: Result<ReadOutcome, ReadRefusal>,
        cx: &mut Shared,
    ) {
        if let Ok(ReadOutcome::ZooKeeper(found)) = result
            && let Found::Paths(ids) = *found
        {
            for id in ids.iter().filter_map(|id| id.parse().ok()) {
                self.note_wait(RequestId(id));
            }
        } else {
            // The client would take the reply to a withdrawal for the end of its wait.
            self.close(cx);
        }
    }

    /// Appends the names of the pending calls, as the children of a node.
    pub(super) fn list_pending(&self, with_stat: bool, out: &mut Vec<u8>) {
        let names = self
            .pending
            .keys()
            .filter_map(|path| path.rsplit('/').next());
        let found = Found::Children(names.map(str::to_owned).collect(), AclStat::default());
        let item = Item {
            path: String::new(),
            kind: ReadKind::Children,
            watch: Kinds::default(),
            with_stat,
        };
        records::write_found(&item, true, &found, out);
    }

    /// Returns the waiting call whose result a single deletion names, with whatever version.
    pub(super) fn withdrawn_by(&self, change: &Change) -> Option<RequestId> {
        let [WriteOperation::Delete { path, .. }] = change.operations.as_slice() else {
            return None;
        };
        match self.pending.get(path) {
            Some(Pending::Waiting(id)) if !change.is_multi => Some(*id),
            _ => None,
        }
    }

    /// Replaces the deletions of the results of pending calls by refusals.
    pub(super) fn protect_pending(&self, change: &mut Change) {
        for operation in &mut change.operations {
            let WriteOperation::Delete { path, .. } = &*operation else {
                continue;
            };
            let refusal = match self.pending.get(path) {
                Some(Pending::Waiting(_)) => Refusal::BadArguments {
                    reason: "the call waits: withdraw it outside a multi".to_owned(),
                },
                // The same as for a withdrawal with version 1, which no result has.
                Some(Pending::Unread(_)) if !mutation::is_on(Mutation::UnreadGrantDeleted) => {
                    Refusal::BadVersion {
                        path: kernel_path(RESULTS),
                        expected: 1,
                        actual: 0,
                    }
                }
                _ => continue,
            };
            *operation = WriteOperation::Refused(refusal.into());
        }
    }

    /// Acknowledges the grants that the next request reads, and returns whether there are any. The
    /// read waits for this write, so that the client can then delete the results on any server.
    pub(super) fn acknowledge_before_read(&mut self, cx: &mut Shared) -> bool {
        let Some((.., Request::Reads(reads))) = self.waiting.front() else {
            return false;
        };
        if self.pending.is_empty() || !matches!(reads.purpose, Purpose::One | Purpose::Several) {
            return false;
        }
        let mut tickets = Vec::new();
        for item in reads
            .items
            .iter()
            .filter(|item| item.kind == ReadKind::Data)
        {
            // No write is under way, so that each result has its node or is postponed.
            if let Some(&Pending::Unread(ticket)) = self.pending.get(&item.path)
                && self.postponed.iter().all(|result| result.ticket != ticket)
            {
                self.pending.remove(&item.path);
                tickets.push(ticket);
            }
        }
        if tickets.is_empty() {
            return false;
        }
        self.acknowledge(tickets, cx);
        true
    }

    pub(super) fn acknowledge(&mut self, tickets: Vec<Ticket>, cx: &mut Shared) {
        self.write(Operation::AcknowledgeCompletions { tickets }, cx);
    }

    /// Writes the result of a call to a node, unless the call was withdrawn. Until the result is
    /// acknowledged, the kernel returns it again on each new connection.
    pub(super) fn keep(&mut self, result: CallResult, cx: &mut Shared) {
        let path = self.result_path(result.call);
        match result.is_grant() {
            true => self.pending.insert(path, Pending::Unread(result.ticket)),
            false => self.pending.remove(&path),
        };
        if result.reply == Err(Refusal::WaitCancelled) {
            return self.acknowledge(vec![result.ticket], cx);
        }
        self.create_result(result.call, result.reply.clone(), cx);
        self.results.insert(self.writes.last, result);
    }

    /// Creates a node with the result of a call, which is deleted with the session. Only the client
    /// can read it.
    pub(super) fn create_result(&mut self, id: RequestId, reply: Reply, cx: &mut Shared) {
        let session = self.session.map(|(session, _)| session_identity(session));
        let owner = session.map(|identity| AclEntry {
            permissions: permission::ALL,
            identity,
        });
        let new = NewNode {
            path: self.result_path(id),
            data: Some(records::result(reply)),
            acl: owner.into_iter().collect(),
            ephemeral: true,
            sequential: false,
            life: Life::Unlimited,
        };
        self.create(new, cx);
    }

    /// Returns the path of the node with the result of a call. Others cannot guess it, and thus not
    /// delete the node.
    pub(super) fn result_path(&self, id: RequestId) -> String {
        let secret = [&self.password[..], &id.0.to_be_bytes()].concat();
        let hash = digest(&SHA256, &secret);
        kernel_path(&format!("{RESULTS}/{}", hex(hash.as_ref())))
    }

    /// Creates a node in the name of the gateway.
    pub(super) fn create(&mut self, new: NewNode, cx: &mut Shared) {
        let write = zookeeper::Write {
            identities: vec![Identity::new(SUPER, "")].into(),
            operations: vec![WriteOperation::Create(new)],
        };
        self.write(Operation::ZooKeeper(Box::new(write)), cx);
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
