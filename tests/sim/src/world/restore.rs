//! An operator who takes a backup, loses the cluster, and restores the backup to a new one.

use folkmoot_core::state::State;
use folkmoot_proto::record::{RecordChange, StateMeta};

use super::*;
use crate::disk::CrashKind;
use crate::history::Act;
use crate::server::engine::all_records;
use crate::visitor::register;

/// The zxids that a restored cluster skips at least.
const SKIPPED_ZXIDS: u64 = 1 << 20;

/// The state of a cluster, and what the checks had observed until then.
#[derive(Debug)]
pub(super) struct Backup {
    meta: StateMeta,
    records: Vec<RecordChange>,
    checks: Checks,
}

impl World {
    /// Copies the state of a server that has applied every committed entry, as soon as there is
    /// one, and schedules the loss of the cluster.
    pub(super) fn back_up(&mut self) {
        let last = self.ctx.checks.last_committed();
        let mut engines = self.servers.iter_mut().filter_map(Server::real_engine);
        let current = engines.find(|real| {
            let index = real.execution.state().position().index;
            index == last && index > LogIndex::ZERO
        });
        let (wait, next) = match current.and_then(|real| all_records(real.execution.state_mut())) {
            Some((meta, records)) => {
                self.backup = Some(Backup {
                    meta,
                    records,
                    checks: self.ctx.checks.clone(),
                });
                (10_000, Fault::Restore)
            }
            None => (20, Fault::BackUp),
        };
        let at = self.ctx.now.plus_millis(self.ctx.dice.between(1, wait));
        self.ctx.queue.push(at, Happening::Fault(next));
    }

    /// Ends all servers for good, and starts new ones with the state of the backup.
    pub(super) fn restore(&mut self) -> Checked {
        let Some(backup) = self.backup.take() else {
            return Ok(());
        };
        self.ctx.seen.count(Event::Restored);
        self.ctx.history.check()?;
        for id in 1..=self.operator.servers() {
            self.crash(ServerId(id), CrashKind::Machine);
        }
        // The library rejects servers of another cluster. A program has to start again.
        for client in &mut self.clients {
            client.start_over(&mut self.ctx);
        }
        for client in &mut self.http_clients {
            client.crash(&mut self.ctx);
        }
        self.ctx.secrets.clear();
        for visitor in &mut self.visitors {
            visitor.disconnect(&mut self.ctx);
        }

        let zxid = Zxid(self.ctx.checks.zxid().0 + SKIPPED_ZXIDS);
        let (meta, records) = renew(&backup, &self.bootstrap, zxid)?;
        for server in &mut self.servers {
            server.wipe(&mut self.ctx);
        }
        let listed = first_servers(&self.bootstrap);
        let voters = listed.last_id.0;
        self.operator.start_over(voters);
        self.damaged = None;
        self.wiped = false;
        let former = self.ctx.checks.clone();
        self.ctx.checks = backup.checks.restored(listed, zxid, former);
        self.ctx.history = self.registers();
        for id in (1..=voters).map(ServerId) {
            self.unadmitted.insert(id);
            self.servers[place(id)].restore(&meta, &records);
            self.start(id)?;
        }
        Ok(())
    }

    /// Returns a new history, which begins with the registers as of the backup.
    fn registers(&self) -> History {
        let mut history = History::new(REGISTERS + 1);
        let paths = (0..REGISTERS).map(|register| (register, format!("/reg/{register}")));
        let of_visitors = (register::PLACE, register::KERNEL_PATH.to_owned());
        for (register, path) in paths.chain([of_visitors]) {
            let node = self.ctx.checks.oracle.tree.now(&path);
            let value = node.and_then(|node| node.data.as_slice().try_into().ok());
            if let Some(value) = value.map(u64::from_le_bytes) {
                let operation = history.asked(register, Act::Write(value), self.ctx.now);
                history.done(register, operation, self.ctx.now);
            }
        }
        history
    }
}

/// Returns the state in a backup, which must have the hash that `meta` gives.
pub(super) fn state_of(meta: &StateMeta, records: &[RecordChange]) -> Result<State, Violation> {
    let records = records.iter().cloned();
    let records = records.filter_map(|record| Some((record.key, record.value?)));
    State::from_records(meta, records).map_err(|error| violation!("restore", "{error}"))
}

/// Returns the state of the new cluster.
fn renew(
    backup: &Backup,
    bootstrap: &Bytes,
    zxid: Zxid,
) -> Result<(StateMeta, Vec<RecordChange>), Violation> {
    let renewed = state_of(&backup.meta, &backup.records)?.renewed(bootstrap.clone(), zxid);
    let mut state = renewed.map_err(|error| violation!("restore", "{error}"))?;
    Ok(all_records(&mut state).expect("a new state has no views"))
}
