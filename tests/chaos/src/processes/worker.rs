//! The work of one process: it takes locks, owns partitions and writes under their guards. All the
//! while, it is asked what it still holds.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use folkmoot_client::Zxid;
use folkmoot_e2e::Signal;
use folkmoot_sim::{Dice, Moment};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::adapter::{Adapter, Id, Launcher};
use super::map::{GROUP, PARTITIONS, partition_name};
use super::{PROCESS_TIMEOUT, Shared, State};
use crate::clients::{LOCKS, guarded, lock};

/// The pause between two rounds of work.
const PACE: Duration = Duration::from_millis(400);
const ASK_EVERY: Duration = Duration::from_millis(500);
const READ_EVERY: Duration = Duration::from_millis(20);
/// The pause after a process has failed to join, so that a long fault does not start many.
const START_EVERY: Duration = Duration::from_secs(1);

/// Runs one process after another. An adapter has one session, so each expiry needs a new process.
pub(super) fn run(
    launcher: &Launcher,
    shared: &Shared,
    state: &Mutex<State>,
    mut dice: Dice,
) -> Result<()> {
    while !shared.is_ending() {
        lock(state).processes += 1;
        let endpoints = lock(&shared.endpoints).clone();
        let mut worker = Worker {
            // With the same id, the cluster would avoid the member after a few restarts.
            name: format!("{}-{}", launcher.language, lock(state).processes),
            adapter: launcher.start(&endpoints),
            shared,
            state,
            dice: &mut dice,
            has_session: true,
            owner: None,
            grant: None,
            assigned: BTreeMap::new(),
            questions: BTreeMap::new(),
            asked_at: Instant::now(),
            confirmed: Vec::new(),
            replies: BTreeMap::new(),
        };
        match worker.join()? {
            true => worker.work(&endpoints)?,
            false => std::thread::sleep(START_EVERY),
        }
    }
    Ok(())
}

/// A lock or a partition.
#[derive(Clone, Copy)]
enum Resource {
    /// `grant` is the command that has acquired it.
    Lock {
        number: u64,
        grant: Id,
        token: Zxid,
    },
    Partition(u32),
}

impl Resource {
    /// Returns its name in the record.
    fn name(self) -> String {
        match self {
            Self::Lock { number, .. } => number.to_string(),
            Self::Partition(partition) => partition_name(partition),
        }
    }

    fn is_lock(self) -> bool {
        matches!(self, Self::Lock { .. })
    }
}

/// A resource, and a token that the process has reported for it.
type Claim = (Resource, Zxid);

struct Worker<'a> {
    /// Its id in the group, and its name in the record.
    name: String,
    adapter: Adapter,
    shared: &'a Shared,
    state: &'a Mutex<State>,
    dice: &'a mut Dice,
    has_session: bool,
    /// The command `own`, once it has succeeded.
    owner: Option<Id>,
    /// The lock that it has not begun to release.
    grant: Option<Resource>,
    /// The token of each partition's last assignment, which can have ended.
    assigned: BTreeMap<u32, Zxid>,
    /// The questions without an answer, each with the time just before it was sent.
    questions: BTreeMap<Id, (Resource, Moment)>,
    asked_at: Instant,
    /// The claims in the answers to the last questions.
    confirmed: Vec<Claim>,
    /// The replies to all other commands, until they are collected.
    replies: BTreeMap<Id, Value>,
}

impl Worker<'_> {
    /// Opens the session, and becomes an owner of partitions. Returns whether that has succeeded.
    fn join(&mut self) -> Result<bool> {
        let open = json!({"op": "open", "timeout_ms": PROCESS_TIMEOUT.as_millis()});
        if self.call(open)?.is_none() {
            return Ok(false);
        }
        let address = format!("{}.example:9000", self.name);
        let join = json!({"op": "join", "group": GROUP, "member": self.name, "address": address});
        let Some((member, _)) = self.call(join)? else {
            return Ok(false);
        };
        let owner = self.call(json!({"op": "own", "of": member}))?;
        self.owner = owner.map(|(id, _)| id);
        Ok(self.owner.is_some())
    }

    /// Works until the session or the run ends, or one of its servers is replaced. An adapter learns no
    /// servers, so it would have none left after a few replacements.
    fn work(&mut self, endpoints: &str) -> Result<()> {
        let has_present_servers = || *lock(&self.shared.endpoints) == endpoints;
        while self.has_session && has_present_servers() && !self.shared.is_ending() {
            lock(self.state).member = Some(self.name.clone());
            self.use_lock()?;
            self.use_partitions()?;
            let began = Instant::now();
            self.read_until(|this| !this.has_session || began.elapsed() > PACE)?;
        }
        lock(self.state).member = None;
        // A write with an unknown outcome must not take effect after the run's final read.
        self.call(json!({"op": "close"}))?;
        Ok(())
    }

    fn use_lock(&mut self) -> Result<()> {
        let number = self.dice.below(LOCKS);
        let name = number.to_string();
        let acquire = json!({"op": "acquire", "recipe": "lock", "mount": "/locks", "name": name});
        let Some((grant, reply)) = self.call(acquire)? else {
            return Ok(());
        };
        let token = token_in(&reply)?;
        let resource = Resource::Lock {
            number,
            grant,
            token,
        };
        self.seen((resource, token));
        self.grant = Some(resource);

        let held = self.survey()?;
        let is_safe = held.iter().any(|(resource, _)| resource.is_lock());
        let owns_partition = held.iter().any(|(resource, _)| !resource.is_lock());
        if is_safe && owns_partition && lock(self.state).must_pause {
            self.pause(held)?;
        } else if self.write((resource, token))? && is_safe {
            lock(self.state).lock_writes += 1;
        }

        self.grant = None;
        // An error means that the lock was lost.
        self.call(json!({"op": "release", "of": grant}))?;
        // In Rust, a release consumes the grant.
        let keeps_guard = !lock(self.state).is_rust();
        if keeps_guard && self.dice.chance(250) {
            self.write((resource, token))?;
        }
        Ok(())
    }

    /// Writes with a partition that it owns, and sometimes with one that it may have lost.
    fn use_partitions(&mut self) -> Result<()> {
        let mut owned = self.survey()?;
        // An adapter has no guard before the callback `assigned` has run.
        owned.retain(|(resource, _)| self.has_guard(*resource));
        if let Some(&claim) = self.dice.pick(&owned)
            && self.write(claim)?
        {
            lock(self.state).partition_writes += 1;
        }
        let assigned = Vec::from_iter(self.assigned.clone());
        if self.dice.chance(250)
            && let Some(&(partition, token)) = self.dice.pick(&assigned)
        {
            self.write((Resource::Partition(partition), token))?;
        }
        Ok(())
    }

    fn has_guard(&self, resource: Resource) -> bool {
        match resource {
            Resource::Lock { .. } => true,
            Resource::Partition(partition) => self.assigned.contains_key(&partition),
        }
    }

    /// Stops the process until all that it holds has later holders, as a long pause of its collector
    /// would. Questions and guarded writes are then the first input that it finds.
    fn pause(&mut self, mut held: Vec<Claim>) -> Result<()> {
        self.adapter.signal(Signal::STOP);
        lock(self.state).member = None;
        let is_replaced = |(resource, token): &Claim| {
            let record = lock(&self.shared.record);
            record.holders.has_successor(&resource.name(), *token)
        };
        while !held.iter().all(is_replaced) && !self.shared.is_ending() {
            std::thread::sleep(READ_EVERY);
        }
        // One question can make a client look at its clock, so each resource must sometimes be first.
        self.dice.shuffle(&mut held);
        self.ask(held.iter().map(|(resource, _)| *resource));
        held.retain(|(resource, _)| self.has_guard(*resource));
        let writes = Vec::from_iter(held.into_iter().map(|claim| self.begin_write(claim)));
        self.adapter.signal(Signal::CONT);
        self.read_until(|this| this.questions.is_empty())?;
        for write in writes {
            self.finish(write)?;
        }
        let mut state = lock(self.state);
        state.must_pause = false;
        state.pauses += 1;
        Ok(())
    }

    /// Writes a token to its resource's node, and returns whether that has succeeded. The watches of
    /// the other clients bring each write into the record.
    fn write(&mut self, claim: Claim) -> Result<bool> {
        let write = self.begin_write(claim);
        Ok(self.finish(write)?.is_some())
    }

    fn begin_write(&mut self, (resource, token): Claim) -> Id {
        let (path, data) = (guarded(&resource.name()), token.0.to_string());
        let mut set = json!({"op": "set", "path": path, "data": data});
        match resource {
            Resource::Lock { grant, .. } => set["under"] = grant.into(),
            Resource::Partition(partition) => {
                set["under"] = self.owner.into();
                set["partition"] = partition.into();
            }
        }
        self.adapter.send(set)
    }

    /// Returns what the process claims to hold now.
    fn survey(&mut self) -> Result<Vec<Claim>> {
        self.read_until(|this| this.questions.is_empty())?;
        self.ask_about_all();
        self.read_until(|this| this.questions.is_empty())?;
        Ok(self.confirmed.clone())
    }

    fn ask_about_all(&mut self) {
        let partitions = (0..PARTITIONS).map(Resource::Partition);
        self.ask(self.grant.into_iter().chain(partitions));
    }

    fn ask(&mut self, resources: impl Iterator<Item = Resource>) {
        self.confirmed.clear();
        self.asked_at = Instant::now();
        for resource in resources {
            let question = match resource {
                Resource::Lock { grant, .. } => json!({"op": "safe", "of": grant}),
                Resource::Partition(partition) => {
                    json!({"op": "owns", "of": self.owner, "partition": partition})
                }
            };
            let asked = lock(&self.shared.record).now();
            let id = self.adapter.send(question);
            self.questions.insert(id, (resource, asked));
        }
    }

    /// Runs a command. Returns its id and its result, unless it has failed.
    fn call(&mut self, command: Value) -> Result<Option<(Id, Value)>> {
        let id = self.adapter.send(command);
        Ok(self.finish(id)?.map(|result| (id, result)))
    }

    fn finish(&mut self, id: Id) -> Result<Option<Value>> {
        self.read_until(|this| this.replies.contains_key(&id))?;
        let mut reply = self.replies.remove(&id).expect("it has arrived");
        let Some(error) = reply.get("error") else {
            return Ok(Some(reply["ok"].take()));
        };
        let mut state = lock(self.state);
        state.last_error = error.to_string();
        match error["code"].as_str() {
            Some("session-ended") => self.has_session = false,
            Some("guard-failed") => state.fenced_writes += 1,
            _ => {}
        }
        Ok(None)
    }

    /// Reads the process's output until a condition holds. The questions go on meanwhile, because leases
    /// end during the same faults that delay replies.
    fn read_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        loop {
            for line in self.adapter.receive()? {
                self.handle(&line)
                    .with_context(|| format!("the adapter has written {line}"))?;
            }
            if is_done(self) {
                return Ok(());
            }
            let is_due = self.questions.is_empty() && self.asked_at.elapsed() > ASK_EVERY;
            if is_due && self.owner.is_some() {
                self.ask_about_all();
            }
            std::thread::sleep(READ_EVERY);
        }
    }

    fn handle(&mut self, line: &Value) -> Result<()> {
        if let Some(id) = line["id"].as_u64() {
            match self.questions.remove(&id) {
                Some((resource, asked)) => {
                    let answer = line.get("ok").context("a question has failed")?;
                    self.answered(resource, asked, answer)?;
                }
                None => _ = self.replies.insert(id, line.clone()),
            }
        } else if line["event"] == "assigned" {
            let (partition, token) = (u32::deserialize(&line["partition"])?, token_in(line)?);
            self.seen((Resource::Partition(partition), token));
            self.assigned.insert(partition, token);
        }
        Ok(())
    }

    fn answered(&mut self, resource: Resource, asked: Moment, answer: &Value) -> Result<()> {
        let token = match resource {
            Resource::Lock { token, .. } if bool::deserialize(&answer["safe"])? => token,
            Resource::Partition(_) if !answer["token"].is_null() => {
                let token = token_in(answer)?;
                // The answer can overtake the event `assigned`.
                self.seen((resource, token));
                token
            }
            _ => return Ok(()),
        };
        let mut record = lock(&self.shared.record);
        record.holders.confirmed(&resource.name(), token, asked);
        self.confirmed.push((resource, token));
        Ok(())
    }

    fn seen(&self, (resource, token): Claim) {
        let mut record = lock(&self.shared.record);
        let now = record.now();
        record
            .holders
            .seen(&self.name, &resource.name(), token, now);
    }
}

fn token_in(fields: &Value) -> Result<Zxid> {
    let token = fields["token"].as_u64();
    token.map(Zxid).context("the token is missing")
}
