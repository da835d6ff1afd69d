//! The client's own session, and the copies that outlive sessions, credentials and permissions.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use folkmoot_client::{Group, MapConfig, MemberSpec, SessionId};
use folkmoot_e2e::Cli;
use serde_json::{Value, json};

use super::groups::map_of_one;
use super::{acquire, granted, with};
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::{Stage, TIMEOUT};
use crate::verdict::{Verdict, conclusive, ensure, same};

/// A client's cache of this run's node, and its discovery and router of this run's group.
struct Copies([Id; 3]);

impl Copies {
    fn start(stage: &Stage, client: &mut Driver) -> Verdict<Self> {
        let config = MapConfig {
            readiness: false,
            ..MapConfig::default()
        };
        map_of_one(stage, config);
        Ok(Self([
            client.object(json!({"op": "cache", "path": stage.root()}))?,
            client.object(json!({"op": "discover", "group": stage.name}))?,
            client.object(json!({"op": "client_router", "group": stage.name}))?,
        ]))
    }

    fn read(&self, stage: &Stage, client: &mut Driver) -> Verdict<[Value; 3]> {
        let [cache, discovery, router] = self.0;
        Ok([
            client.ok(json!({"op": "cached", "of": cache, "path": stage.root()}))?,
            client.ok(json!({"op": "discovered", "of": discovery}))?,
            client.ok(json!({"op": "route", "of": router, "key": "k"}))?,
        ])
    }

    /// Changes what each copy shows, and waits until all of them are current.
    fn follow(self, rule: &str, stage: &Stage, client: &mut Driver) -> Verdict {
        stage.must(stage.direct.set(&stage.root(), "new", None));
        let group = Group::new(&stage.direct, &stage.name);
        let _member = stage.must(group.join("w", MemberSpec::at("w.example:9000")));
        eventually(rule, || {
            let all = self.read(stage, client)?;
            let shown = json!([all[0]["data"], all[1]["members"], all[2]["owner"]]);
            let are_young = all.iter().all(|copy| copy["age_ms"] == 0);
            Ok((are_young && shown == json!(["new", ["w"], "w"])).then_some(()))
        })
    }
}

/// Asks for the client's session twice at once. Returns both objects, and the session's id.
fn shared_session(client: &mut Driver) -> Verdict<([Id; 2], u64)> {
    let both = [(); 2].map(|()| client.begin(json!({"op": "session"})));
    let first = number(&client.finish(both[0])?["session"])?;
    let second = number(&client.finish(both[1])?["session"])?;
    same("callers share the client's session", second, first)?;
    Ok((both, first))
}

pub(super) fn renewed_session(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    let lock = |session: Id| with(acquire(&mount, "a"), "of", session);
    let mut client = stage.client_with(TIMEOUT)?;
    let ([one, other], former) = shared_session(&mut client)?;
    let copies = Copies::start(stage, &mut client)?;
    let (lost, _) = granted(&mut client, lock(one))?;
    let token = client.ok(with(lock(other), "wait_ms", 0))?["token"].take();
    same("handlers exclude each other", token, Value::Null)?;

    stage.must(stage.direct.expire_session_now(SessionId(former)));
    eventually("the client replaces an expired session", || {
        let session = number(&client.ok(json!({"op": "session"}))?["session"])?;
        Ok((session != former).then_some(()))
    })?;
    let ([renewed, _], _) = shared_session(&mut client)?;
    granted(&mut client, lock(renewed))?;
    same("a lost grant stays lost", client.safe(lost)?, false)?;
    copies.follow("copies outlive their session", stage, &mut client)
}

/// Gives the identity with this run's name a role, with or without the right to read its copies.
fn permit(stage: &Stage, may_read: bool) {
    // The lock keeps other runs from applying the document meanwhile.
    let cluster = stage.cluster();
    let (cli, roles, name) = (cluster.cli(), cluster.folder().join("roles"), &stage.name);
    if !roles.exists() {
        fs::create_dir(&roles).expect("a directory");
        fs::write(roles.join("all.toml"), cli.text(&["auth", "export"])).expect("a file");
    }
    let mut role = format!("[role.{name}]\nmembers = ['{name}']\nwrite = ['/{name}-own']\n");
    if may_read {
        role += &format!("read = ['/{name}', 'group:{name}']\n");
    }
    fs::write(roles.join(format!("{name}.toml")), role).expect("a file");
    cli.run_ok(&["auth", "apply", &roles.to_string_lossy()]);
}

/// Writes the credential of an identity into a directory, in place of the former one.
type Issue = fn(cli: &Cli, name: &str, valid_for: &str, out: &Path);

fn certificate(cli: &Cli, name: &str, valid_for: &str, out: &Path) {
    let out = out.to_str().expect("UTF-8");
    let options = ["--name", name, "--valid-for", valid_for, "--out", out];
    cli.run_ok(&[&["certificate", "client"], &options[..]].concat());
}

fn token(cli: &Cli, name: &str, valid_for: &str, out: &Path) {
    let token = cli.text(&["auth", "token", name, "--valid-for", valid_for]);
    fs::write(out.join("client.key"), token).expect("a file");
}

pub(super) fn restored_permission(stage: &Stage) -> Verdict {
    let files = tempfile::tempdir().expect("a temporary directory");
    permit(stage, true);
    certificate(&stage.cluster().cli(), &stage.name, "1d", files.path());
    let mut client = stage.client_as(files.path())?;
    let copies = Copies::start(stage, &mut client)?;
    permit(stage, false);
    eventually("a copy ages while it is refused", || {
        let all = copies.read(stage, &mut client)?;
        let is_old = |copy: &Value| copy["age_ms"].as_u64() > Some(1000);
        Ok(all.iter().all(is_old).then_some(()))
    })?;
    permit(stage, true);
    copies.follow("copies continue after a refusal", stage, &mut client)
}

pub(super) fn renewed_certificate(stage: &Stage) -> Verdict {
    renewed_credential(stage, certificate)
}

pub(super) fn renewed_token(stage: &Stage) -> Verdict {
    renewed_credential(stage, token)
}

fn renewed_credential(stage: &Stage, issue: Issue) -> Verdict {
    const RULE: &str = "a renewed credential needs no restart";
    /// Long enough for a client to start on a busy machine.
    const VALID: Duration = Duration::from_secs(30);
    let [files, renewed] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    permit(stage, true);
    let cluster = stage.cluster();
    issue(&cluster.cli(), &stage.name, "1d", renewed.path());
    let (begun, valid_for) = (Instant::now(), format!("{}s", VALID.as_secs()));
    issue(&cluster.cli(), &stage.name, &valid_for, files.path());
    // Expiries are whole seconds, and the server needs a moment to act on them.
    let expired = Instant::now() + VALID + Duration::from_secs(2);
    drop(cluster);

    let mut client = stage.client_as(files.path())?;
    let copies = Copies::start(stage, &mut client)?;
    for file in fs::read_dir(renewed.path()).expect("a directory").flatten() {
        fs::rename(file.path(), files.path().join(file.file_name())).expect("a file");
    }
    conclusive(begun.elapsed() < VALID, "the renewal came too late")?;
    std::thread::sleep(expired.saturating_duration_since(Instant::now()));

    // This needs the session that the former credential has opened.
    let path = format!("{}-own", stage.root());
    let write = client.begin(json!({"op": "create", "path": path, "data": "", "ephemeral": true}));
    let reply = client.reply(write)?;
    ensure(RULE, reply.get("ok").is_some(), reply)?;
    copies.follow(RULE, stage, &mut client)
}
