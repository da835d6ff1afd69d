//! The adapter of the Rust client.

mod followers;
mod logs;
mod owner;
mod protocol;
mod scripted;
mod services;
mod trees;

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use folkmoot_client::{
    Barrier, Cache, ChangeKind, Client, ClientConfig, Counter, Delivery, Discovery, Election,
    GrantGuard, GrantRequest, Group, Latch, Lock, Member, MemberSpec, Multi, NodeKind, Participant,
    PartitionId, Queue, RateLimit, Router, Semaphore, Session, Watch, WatchOptions,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use self::owner::{Grants, Handler, Owner};
use self::protocol::{Acquire, Command, Error, Line, Operation, Recipe};
use self::scripted::Scripted;
use self::services::Service;

/// Runs the commands on stdin until its end.
pub fn run() {
    logs::report();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let adapter = Rc::new(Adapter::default());
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Some(line) = lines.next_line().await.expect("stdin") {
            let Line { id, command } = serde_json::from_str(&line).expect("a command");
            let this = Rc::clone(&adapter);
            let task = spawn_local(async move { reply(id, this.execute(id, command).await) });
            adapter.commands.borrow_mut().insert(id, task);
        }
    });
}

fn reply(id: u64, result: Result<Value, Error>) {
    match result {
        Ok(reply) => emit(&json!({"id": id, "ok": reply})),
        Err(error) => emit(&json!({"id": id, "error": error})),
    }
}

fn emit(line: &Value) {
    println!("{line}");
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[derive(Default)]
struct Adapter {
    client: OnceCell<Client>,
    session: OnceCell<Session>,
    commands: RefCell<HashMap<u64, JoinHandle<()>>>,
    objects: RefCell<HashMap<u64, Rc<dyn Any>>>,
    /// The tasks that wait for the jeopardy of grants.
    followers: RefCell<HashMap<u64, JoinHandle<()>>>,
    /// The signals that shut services down.
    shutdowns: RefCell<HashMap<u64, Rc<Notify>>>,
}

impl Adapter {
    fn session(&self) -> &Session {
        self.session.get().expect("`open` is the first command")
    }

    fn client(&self) -> &Client {
        self.client.get().expect("`open` is the first command")
    }

    /// Stores a service. Returns it, and its signal to shut down.
    fn service<T: Any>(&self, id: u64, service: T) -> (Rc<T>, impl Future) {
        let shutdown = Rc::new(Notify::new());
        self.shutdowns.borrow_mut().insert(id, Rc::clone(&shutdown));
        self.store(id, service);
        (self.object(id), async move { shutdown.notified().await })
    }

    /// Returns the session of the command `session` with this id, or else the adapter's.
    fn session_or_own(&self, of: Option<u64>) -> Session {
        match of {
            Some(of) => Session::clone(&self.object(of)),
            None => self.session().clone(),
        }
    }

    fn store(&self, id: u64, object: impl Any) {
        self.objects.borrow_mut().insert(id, Rc::new(object));
    }

    fn object<T: Any>(&self, id: u64) -> Rc<T> {
        let object = Rc::clone(&self.objects.borrow()[&id]);
        object.downcast().expect("an object of this kind")
    }

    /// Removes an object, for a method that consumes it.
    fn take<T: Any>(&self, id: u64) -> T {
        let object = self.object(id);
        self.objects.borrow_mut().remove(&id);
        Rc::into_inner(object).expect("no other command on this object")
    }

    fn follow(&self, id: u64, watch: Watch) {
        let age: WatchAge = Box::new(watch.age_reader());
        self.store(id, age);
        spawn_local(report_transactions(id, watch));
    }

    async fn execute(&self, id: u64, command: Command) -> Result<Value, Error> {
        match command {
            Command::Open {
                timeout_ms,
                request_timeout_ms,
                shutdown_timeout_ms,
                exit_on_overrun,
            } => {
                let mut config = ClientConfig::from_environment()?;
                config.session_timeout = Duration::from_millis(timeout_ms);
                config.learn_servers = false;
                if let Some(limit) = request_timeout_ms {
                    config = config.request_timeout(Duration::from_millis(limit));
                }
                let client = Client::connect(config).await?;
                if let Some(limit) = shutdown_timeout_ms {
                    client.set_shutdown_timeout(Duration::from_millis(limit));
                }
                if exit_on_overrun == Some(true) {
                    client.exit_on_overrun();
                }
                let session = self.client.get_or_init(|| client).open_session().await?;
                return Ok(json!({"session": self.session.get_or_init(|| session).id()}));
            }
            Command::Close => self.session().close().await?,
            Command::CloseClient {} => self.client().close().await,
            Command::UntilSignal {} => {
                let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
                let [mut interrupt, mut terminate] = kinds.map(|it| signal(it).expect("a handler"));
                emit(&json!({"event": "waiting", "of": id}));
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                self.session().close().await?;
            }
            Command::Cancel { of } => {
                let task = self.commands.borrow_mut().remove(&of).expect("a command");
                task.abort();
                if task.await.is_err() {
                    reply(of, Err(Error::new("cancelled", "the future was dropped")));
                }
            }
            Command::Create {
                path,
                data,
                ephemeral,
                sequential,
            } => {
                let kind = NodeKind {
                    ephemeral: ephemeral.unwrap_or_default(),
                    sequential: sequential.unwrap_or_default(),
                };
                let created = self.session().create(&path, data, kind).await?;
                return Ok(json!({"path": created.path}));
            }
            Command::Get { path } => {
                let node = self.session().get(&path).await?;
                return Ok(json!({"data": text(&node.data), "version": node.stat.version}));
            }
            Command::Set {
                path,
                data,
                version,
                under,
                partition,
            } => {
                let session = match (under, partition) {
                    (None, _) => self.session().clone(),
                    (Some(of), None) => self.object::<GrantGuard>(of).session().clone(),
                    (Some(of), Some(partition)) => {
                        let owner = self.object::<Owner>(of);
                        let grants = owner.grants.lock().expect("no earlier panic");
                        self.session().guarded_by(grants[&partition].guard())
                    }
                };
                return Ok(json!({"version": session.set(&path, data, version).await?.version}));
            }
            Command::Delete { path, version } => _ = self.session().delete(&path, version).await?,
            Command::Children { path } => {
                return Ok(json!({"children": self.session().children(&path).await?.names}));
            }
            Command::Multi { operations } => {
                let multi = operations.into_iter().fold(Multi::new(), append);
                self.session().multi(multi).await?;
            }
            Command::Read(read) => return read.execute(self.session()).await,
            Command::PutNode(put) => return put.execute(self.session()).await,
            Command::Txn(txn) => return txn.execute(self.session()).await,
            Command::Watch { path, from } => {
                let options = WatchOptions::recursive(&path).with_data();
                let Some(from) = from else {
                    let (snapshot, watch) = self.session().watch_and_read(options).await?;
                    self.follow(id, watch);
                    let nodes = snapshot.nodes.iter();
                    let nodes = nodes.map(|node| (&node.path, text(&node.data)));
                    return Ok(json!({"nodes": nodes.collect::<BTreeMap<_, _>>()}));
                };
                self.follow(id, self.session().watch(options.from(from)).await?);
            }
            Command::Age { of } => {
                let age = self.object::<WatchAge>(of);
                return Ok(json!({"age_ms": age().as_millis()}));
            }
            Command::Call {
                mount,
                operation,
                argument,
                wait_ms,
            } => {
                let call = self
                    .session()
                    .call(&mount, &operation, argument.to_string());
                let wait = wait_ms.map_or(Duration::MAX, Duration::from_millis);
                let Ok(reply) = tokio::time::timeout(wait, call).await else {
                    return Ok(json!({"reply": null}));
                };
                let reply: Value = serde_json::from_slice(&reply?).expect("JSON");
                return Ok(json!({"reply": reply}));
            }
            Command::Acquire(acquire) => {
                let Some(guard) = self.acquire(acquire).await? else {
                    return Ok(json!({"token": null}));
                };
                let (token, reply) = (guard.token(), guard.reply::<Value>()?);
                self.store(id, guard);
                let guard = self.object::<GrantGuard>(id);
                let follower = spawn_local(async move {
                    guard.jeopardy().await;
                    emit(&json!({"event": "stop", "of": id}));
                });
                self.followers.borrow_mut().insert(id, follower);
                return Ok(json!({"token": token, "reply": reply}));
            }
            Command::Safe { of } => {
                return Ok(json!({"safe": self.object::<GrantGuard>(of).is_safe()}));
            }
            Command::Release { of, outcome } => {
                let follower = self.followers.borrow_mut().remove(&of).expect("a grant");
                follower.abort();
                let _ = follower.await;
                let guard = self.take::<GrantGuard>(of);
                match outcome {
                    Some(outcome) => guard.release_with(&outcome).await?,
                    None => guard.release().await?,
                }
            }
            Command::Observe { mount, name } => {
                let mut leaders = Election::new(self.session(), &mount, &name)
                    .observe()
                    .await?;
                spawn_local(async move {
                    while let Some(Ok(leader)) = leaders.next().await {
                        let mut event = json!({"event": "leader", "of": id, "leader": null});
                        if let Some(leader) = leader {
                            event["leader"] = json!(leader.id);
                            event["data"] = json!(leader.data);
                            event["token"] = json!(leader.token);
                        }
                        emit(&event);
                    }
                });
            }
            Command::Add { mount, amount } => {
                let total = Counter::new(self.session(), &mount).add(amount).await?;
                return Ok(json!({"total": total}));
            }
            Command::Put { mount, name, item } => {
                Queue::new(self.session(), &mount, &name).put(&item).await?;
            }
            Command::Take {
                mount,
                name,
                wait_ms,
            } => {
                let queue = Queue::new(self.session(), &mount, &name);
                let delivery = match wait_ms {
                    None => Some(queue.take().await?),
                    Some(wait) => queue.try_take_for(Duration::from_millis(wait)).await?,
                };
                let Some(delivery) = delivery else {
                    return Ok(json!({"item": null}));
                };
                let (item, attempt) = (delivery.item::<String>()?, delivery.attempt());
                self.store(id, delivery);
                return Ok(json!({"item": item, "attempt": attempt}));
            }
            Command::Ack { of } => self.take::<Delivery>(of).ack().await?,
            Command::Length { mount, name } => {
                let it = Queue::new(self.session(), &mount, &name).length().await?;
                return Ok(
                    json!({"ready": it.ready, "delayed": it.delayed, "taken": it.taken, "dead": it.dead}),
                );
            }
            Command::LatchClose { mount, name, count } => {
                Latch::new(self.session(), &mount, &name)
                    .close(count)
                    .await?;
            }
            Command::LatchCountDown { mount, name } => {
                let count = Latch::new(self.session(), &mount, &name)
                    .count_down()
                    .await?;
                return Ok(json!({"count": count}));
            }
            Command::LatchWait { mount, name } => {
                Latch::new(self.session(), &mount, &name).wait().await?;
            }
            Command::BarrierEnter {
                mount,
                name,
                participants,
            } => {
                let barrier = Barrier::new(self.session(), &mount, &name);
                self.store(id, barrier.enter(participants).await?);
            }
            Command::BarrierLeave { of } => self.take::<Participant>(of).leave().await?,
            Command::RateTry {
                mount,
                name,
                permits,
            } => {
                let limit = RateLimit::new(self.session(), &mount, &name);
                return Ok(json!({"granted": limit.try_take(permits).await?.is_ok()}));
            }
            Command::Join {
                group,
                member,
                address,
                of,
            } => {
                let group = Group::new(&self.session_or_own(of), &group);
                let member = group.join(&member, MemberSpec::at(address)).await?;
                let incarnation = member.incarnation();
                self.store(id, member);
                return Ok(json!({"incarnation": incarnation}));
            }
            Command::Leave { of } => _ = self.object::<Member>(of).leave().await?,
            Command::Members { group } => {
                let members = Group::new(self.session(), &group).members().await?;
                let members = members.into_iter().map(|member| {
                    let address = member.spec.map(|spec| spec.address);
                    json!({"id": member.id, "state": member.record.state, "address": address})
                });
                return Ok(json!({"members": members.collect::<Vec<_>>()}));
            }
            Command::Own {
                of,
                slow,
                slow_prepare,
                only,
                busy,
                failures,
            } => {
                let (proceed, may_proceed) = watch::channel(false);
                let grants = Grants::default();
                let handler = Handler {
                    id,
                    may_proceed,
                    is_slow: slow.unwrap_or_default(),
                    prepares_slowly: slow_prepare.unwrap_or_default(),
                    only,
                    busy: busy.unwrap_or_default().then(|| self.session().clone()),
                    failures: failures.unwrap_or_default(),
                    calls: AtomicU32::new(0),
                    grants: Arc::clone(&grants),
                };
                let owner = self.object::<Member>(of).partitions(handler).await?;
                self.store(
                    id,
                    Owner {
                        owner,
                        proceed,
                        grants,
                    },
                );
            }
            Command::Proceed { of } => _ = self.object::<Owner>(of).proceed.send_replace(true),
            Command::Decline {
                of,
                partition,
                kind,
            } => {
                let (owner, partition) = (&self.object::<Owner>(of).owner, PartitionId(partition));
                match kind.as_str() {
                    "failed" => owner.fail(partition),
                    "give-back" => owner.give_back(partition),
                    _ => owner.unready(partition),
                }
            }
            Command::Record { of, key, count } => {
                self.object::<Owner>(of).owner.record_key(key, count);
            }
            Command::Owns { of, partition } => {
                let token = self.object::<Owner>(of).owner.token(PartitionId(partition));
                return Ok(json!({"token": token}));
            }
            Command::Followers(it) => return Ok(it.list(id, self)),
            Command::FollowersChanged(it) => return Ok(it.changed(self).await),
            Command::AdmitCopy(it) => return it.admit_copy(self).await,
            Command::Withdraw(it) => it.withdraw(self).await?,
            Command::Replicate(it) => it.replicate(id, self).await?,
            Command::ClusterId => return Ok(json!({"cluster": self.client().cluster_id().await?})),
            Command::Router { group } => {
                self.store(id, Group::new(self.session(), &group).router().await?);
            }
            Command::Route { of, key } => {
                let router = self.object::<Router>(of);
                let (age, route) = (router.age().as_millis(), router.route(key));
                let partition = route.as_ref().map(|route| route.partition);
                let owner = route.and_then(|route| route.owner);
                let (owner, address) = owner.map(|owner| (owner.id, owner.address)).unzip();
                return Ok(
                    json!({"partition": partition, "owner": owner, "address": address, "age_ms": age}),
                );
            }
            Command::Session => {
                let session = self.client().session().await?;
                self.store(id, session.clone());
                return Ok(json!({"session": session.id()}));
            }
            Command::Cache { path } => self.store(id, self.client().cache(&path).await?),
            Command::Cached { of, path } => {
                let cache = self.object::<Cache>(of);
                let data = cache.get(&path).map(|node| text(&node.data));
                return Ok(json!({"data": data, "age_ms": cache.age().as_millis()}));
            }
            Command::Discover { group } => self.store(id, self.client().discover(&group).await?),
            Command::Discovered { of } => {
                let discovery = self.object::<Discovery>(of);
                let (view, age) = (discovery.view(), discovery.age_reader());
                let members = Vec::from_iter(view.members.iter().map(|member| &member.id));
                return Ok(json!({"members": members, "age_ms": age().as_millis()}));
            }
            Command::ClientRouter { group } => self.store(id, self.client().router(&group).await?),
            Command::Run(it) => {
                let (service, shutdown) = self.service(id, it);
                service.run(id, self.client(), shutdown).await?;
            }
            Command::Lead(it) => {
                let (service, shutdown) = self.service(id, it);
                service.lead(id, self.client(), shutdown).await?;
            }
            Command::Consume(it) => {
                let (service, shutdown) = self.service(id, it);
                service.consume(id, self.client(), shutdown).await?;
            }
            Command::Serve(it) => {
                let (service, shutdown) = self.service(id, it);
                service.serve(id, self.client(), shutdown).await?;
            }
            Command::End { of, ending } => self.object::<Scripted>(of).end(ending),
            Command::Finish { of } => _ = self.object::<Service>(of).finish.send_replace(true),
            Command::Shutdown { of } => self.shutdowns.borrow()[&of].notify_one(),
        }
        Ok(json!({}))
    }

    async fn acquire(&self, acquire: Acquire) -> Result<Option<GrantGuard>, Error> {
        let session = &self.session_or_own(acquire.of);
        let (mount, name) = (&acquire.mount, &acquire.name);
        let lock = match (acquire.by_client, acquire.shared) {
            (true, _) => self.client().lock(mount, name).await?,
            (false, true) => Lock::shared(session, mount, name),
            (false, false) => Lock::new(session, mount, name),
        };
        let grant = || GrantRequest::new(session, mount).with("name", name.as_str());
        let permits = acquire.permits.unwrap_or(1);
        let semaphore = || Semaphore::new(session, mount, name).with_permits(permits);
        Ok(
            match (&acquire.recipe, acquire.wait_ms.map(Duration::from_millis)) {
                (Recipe::Lock, None) => Some(lock.acquire().await?),
                (Recipe::Lock, Some(wait)) => lock.try_acquire_for(wait).await?,
                (Recipe::Semaphore, None) => Some(semaphore().acquire().await?),
                (Recipe::Semaphore, Some(wait)) => semaphore().try_acquire_for(wait).await?,
                (Recipe::Grant, None) => Some(grant().acquire().await?),
                (Recipe::Grant, Some(wait)) => grant().try_acquire_for(wait).await?,
                (Recipe::Election, _) => {
                    let election = Election::new(session, mount, name);
                    Some(election.campaign(&acquire.candidate, "").await?)
                }
            },
        )
    }
}

fn append(multi: Multi, operation: Operation) -> Multi {
    match operation {
        Operation::Check { path, version } => multi.check(&path, version),
        Operation::Create { path, data } => {
            multi.create(&path, data.unwrap_or_default(), NodeKind::PERSISTENT)
        }
        Operation::Set {
            path,
            data,
            version,
        } => multi.set(&path, data.unwrap_or_default(), version),
        Operation::Delete { path, version } => multi.delete(&path, version),
    }
}

/// The age of a watch that another task reads.
type WatchAge = Box<dyn Fn() -> Duration>;

async fn report_transactions(id: u64, mut watch: Watch) {
    while let Some(next) = watch.next().await {
        let transaction = match next {
            Ok(transaction) => transaction,
            Err(error) => {
                return emit(&json!({"event": "ended", "of": id, "code": Error::from(error).code}));
            }
        };
        let changes = transaction.changes.iter().map(|change| {
            let kind = match change.kind {
                ChangeKind::Created => "created",
                ChangeKind::Set => "set",
                ChangeKind::Deleted => "deleted",
            };
            json!({"path": change.path, "change": kind, "data": text(&change.data)})
        });
        let (zxid, changes) = (transaction.zxid, changes.collect::<Vec<_>>());
        emit(&json!({"event": "transaction", "of": id, "zxid": zxid, "changes": changes}));
    }
}
