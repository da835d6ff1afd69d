//! Servers with `[auto]` create, join and replace their cluster by themselves (rule R61).

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::PathBuf;

use folkmoot_e2e::{Address, Cli, Cluster, Process, Ran, wait_until};
use serde_json::Value;

use crate::histories::copy;
use crate::support::{wait_for_archive, words};

const WAITS: &str = "this server has no cluster yet";

/// Five machines, whose servers share one configuration.
struct Fleet {
    running: BTreeMap<usize, Process>,
    addresses: Vec<Address>,
    /// The number of machines in `auto.servers`.
    listed: usize,
    /// Only its certificates are used.
    authority: Cluster,
    variables: Vec<(&'static str, String)>,
}

impl Fleet {
    fn new(listed: usize) -> Self {
        let addresses: Vec<_> = (0..5).map(|_| Address::free()).collect();
        let authority = Cluster::init_at(tempfile::tempdir().unwrap(), &addresses, &[]);
        let shared = "tls.ca = 'ca.pem'\nlog.segment_bytes = '8MiB'\nbackups.directory = 'backups'";
        fs::write(authority.folder().join("shared.toml"), shared).unwrap();
        Self {
            running: BTreeMap::new(),
            addresses,
            listed,
            authority,
            variables: Vec::new(),
        }
    }

    fn volume(&self, machine: usize) -> PathBuf {
        self.authority.folder().join(format!("volume-{machine}"))
    }

    fn with_variables(&self, cli: Cli) -> Cli {
        let variables = self.variables.iter();
        variables.fold(cli, |cli, (name, value)| cli.with(name, value))
    }

    /// Returns the options for the configuration of a machine.
    fn options(&self, machine: usize, more: &[&str]) -> Vec<String> {
        let listed = self.addresses[..self.listed].iter();
        let listed: Vec<_> = listed.map(Address::to_string).collect();
        let Address { peer, client, .. } = self.addresses[machine - 1];
        let settings = format!(
            "data=volume-{machine}/data bootstrap=volume-{machine}/bootstrap.json \
             tls.certificate=server-{machine}/server.pem tls.key=server-{machine}/server.key \
             peer.listen=127.0.0.1:{peer} peer.advertise=127.0.0.1:{peer} \
             client.listen=127.0.0.1:{client} client.advertise=127.0.0.1:{client}"
        );
        let servers = format!("auto.servers={listed:?}");
        let settings = [&words(&settings)[..], &[&servers], more].concat();
        let file = self.authority.folder().join("shared.toml");
        let mut options = vec![format!("--config={}", file.display())];
        options.extend(settings.iter().map(|setting| format!("--set={setting}")));
        options
    }

    fn start(&mut self, machines: &[usize], more: &[&str]) {
        for &machine in machines {
            let options = self.options(machine, more);
            let mut arguments = vec!["server"];
            arguments.extend(options.iter().map(String::as_str));
            let cli = self.with_variables(Cli::at_home(&self.authority.folder()));
            self.running.insert(machine, cli.start(&arguments));
        }
    }

    /// Runs the chart's check of the next configuration.
    fn check(&self, more: &[&str]) -> Ran {
        let options = self.options(1, more);
        let mut arguments = words("cluster upgrade-check --timeout 2");
        arguments.extend(options.iter().map(String::as_str));
        self.with_variables(self.authority.cli_of(1))
            .run(&arguments)
    }

    /// Stands in for Kubernetes, which writes the keys of a ConfigMap into a directory. Returns that.
    fn keep_history(&mut self) -> PathBuf {
        let (folder, api) = (
            self.authority.folder(),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let directory = folder.join("history");
        fs::create_dir(&directory).unwrap();
        fs::copy(folder.join("ca.pem"), directory.join("ca.crt")).unwrap();
        fs::write(directory.join("token"), "secret\n").unwrap();
        self.variables = vec![
            ("FOLKMOOT_HISTORY", directory.display().to_string()),
            (
                "FOLKMOOT_HISTORY_URL",
                format!("http://{}/", api.local_addr().unwrap()),
            ),
        ];
        let mounted = directory.clone();
        std::thread::spawn(move || {
            for mut stream in api.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let lines = reader.by_ref().lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                assert!(head.contains(&"authorization: Bearer secret".to_owned()));
                let mut body = serde_json::Deserializer::from_reader(reader).into_iter::<Value>();
                let patch = body.next().unwrap().unwrap();
                for (key, value) in patch["data"].as_object().unwrap() {
                    fs::write(mounted.join("next"), value.as_str().unwrap()).unwrap();
                    fs::rename(mounted.join("next"), mounted.join(key)).unwrap();
                }
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            }
        });
        directory
    }

    fn stop(&mut self, machines: &[usize]) {
        for machine in machines {
            let _ = self.running.remove(machine).unwrap().kill();
        }
    }

    fn lose(&mut self, machines: &[usize]) {
        self.stop(machines);
        for machine in machines {
            fs::remove_dir_all(self.volume(*machine)).unwrap();
        }
    }

    fn cli(&self) -> Cli {
        self.authority
            .cli_of(*self.running.keys().next().unwrap() as u64)
    }

    /// Waits until the status lines satisfy `is`, and returns the first one with the command's notes.
    fn status(&self, what: &str, is: impl Fn(&[Value]) -> bool) -> (Value, String) {
        let ask = || self.cli().run(&words("cluster status --timeout 1"));
        let look = || {
            let ran = ask();
            let lines: Vec<Value> = serde_json::from_str(&ran.stdout).ok()?;
            let known = lines.iter().find(|line| line["cluster"].is_string())?;
            is(&lines).then(|| (known.clone(), ran.stderr))
        };
        let logs = || Vec::from_iter(self.running.values().map(Process::stderr)).join("---\n");
        wait_until(what, look, || format!("{}\n{}", ask(), logs()))
    }

    /// Waits until all listed servers vote, and returns the id of their cluster.
    fn healthy(&self) -> String {
        let survived = self.listed / 2;
        let (line, _) = self.status("redundancy", |lines| {
            let votes = |line: &&Value| line["role"] == "leader" || line["role"] == "follower";
            lines
                .iter()
                .any(|line| line["failures_survived"] == survived)
                && lines.iter().filter(votes).count() == self.listed
        });
        line["cluster"].as_str().unwrap().to_owned()
    }

    /// Waits until these servers answer without a vote. Returns the notes of the status.
    fn recovering(&self, count: usize) -> (Value, String) {
        self.status("servers without a vote", |lines| {
            let lost = lines.iter().filter(|line| line["role"] == "recovering");
            lost.count() == count
        })
    }

    fn reports(&self, code: &str, is_present: bool) {
        self.status(code, |lines| {
            let lists = lines.iter().filter_map(|line| line["problems"].as_array());
            lists
                .flatten()
                .any(|problem| problem["code"] == code && problem["present"] == is_present)
        });
    }

    fn waits(&self, machine: usize, reason: &str) {
        self.running[&machine].note(reason, |line| line.contains(reason));
    }

    fn write(&self, path: &str) -> u64 {
        let created = self.cli().ask(&["create", path, "kept"]);
        created["zxid"].as_u64().unwrap()
    }
}

#[test]
fn a_founder_and_a_restore_keep_the_hold_of_the_feature_level() {
    const HOLD: &str = "FOLKMOOT_FEATURE_LEVEL_MAX";
    let mut fleet = Fleet::new(1);
    fleet.variables.push((HOLD, "3".to_owned()));
    fleet.start(&[1], &[]);
    fleet.healthy();
    fleet.cli().run_ok(&words("backup create saved"));
    // The level of the data prevails over a lower hold.
    let restore = words("restore saved --servers 1=127.0.0.1:1/2 --out held");
    fleet.cli().with(HOLD, "2").run_ok(&restore);
    for folder in [
        fleet.volume(1),
        fleet.authority.folder().with_file_name("held"),
    ] {
        let file = fs::read(folder.join("bootstrap.json")).unwrap();
        assert_eq!(
            serde_json::from_slice::<Value>(&file).unwrap()["feature_level"],
            3
        );
    }
}

#[test]
fn a_changed_limit_is_a_problem_until_the_cluster_has_it() {
    let mut fleet = Fleet::new(1);
    fleet.start(&[1], &[]);
    fleet.healthy();
    fleet.stop(&[1]);
    fleet.start(&[1], &["auto.limits.session_timeout_max_ms=400000"]);
    fleet.reports("setting", true);
    fleet
        .cli()
        .run_ok(&words("cluster raise-limit session_timeout_max_ms 400s"));
    fleet.reports("setting", false);
}

#[test]
fn a_history_that_lacks_the_cluster_is_a_problem() {
    let mut fleet = Fleet::new(1);
    let token = fleet.keep_history().join("token");
    fs::remove_file(&token).unwrap();
    fleet.start(&[1], &[]);
    fleet.reports("history", true);
    let next = token.with_extension("next");
    fs::write(&next, "secret").unwrap();
    fs::rename(next, token).unwrap();
    fleet.reports("history", false);
}

#[test]
fn servers_found_a_cluster_heal_it_and_grow_it() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2], &[]);
    let missing = fleet.addresses[2].peer.to_string();
    fleet.running[&1].note("the reason", |line| {
        line.contains(WAITS) && line.contains(&missing)
    });
    fleet.start(&[3], &[]);
    let cluster = fleet.healthy();
    fleet.write("/first");

    fleet.lose(&[1]);
    fleet.start(&[1], &[]);
    assert_eq!(fleet.healthy(), cluster);

    // Joining needs no client's rights.
    let (cli, document) = (fleet.cli(), fleet.authority.folder().join("access.toml"));
    fs::write(&document, cli.text(&["auth", "export"])).unwrap();
    cli.run_ok(&["auth", "apply", &document.to_string_lossy()]);
    fleet.listed = 5;
    // Each has the certificate of one id only.
    fleet.start(&[4], &[]);
    fleet.running[&4].note("its start", |line| line.contains("server 4 serves"));
    fleet.start(&[5], &[]);
    assert_eq!(fleet.healthy(), cluster);

    // The first voters must not begin again while later ones may have the data.
    fleet.lose(&[1, 2, 3]);
    fleet.stop(&[4, 5]);
    fleet.start(&[1, 2, 3], &[]);
    let answered = fleet.addresses[..3].iter().map(|one| one.peer.to_string());
    let answered: Vec<_> = answered.collect();
    fleet.running[&1].note("a wait for the others alone", |line| {
        line.contains(WAITS)
            && !answered
                .iter()
                .any(|port| line.contains(&format!(":{port}:")))
    });
    fleet.start(&[4, 5], &[]);
    let (line, _) = fleet.recovering(3);
    assert_eq!(line["cluster"], cluster);
}

#[test]
fn a_survivor_replaces_a_cluster_that_has_lost_its_majority() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let cluster = fleet.healthy();
    let zxid = fleet.write("/first");
    fleet.status("the write everywhere", |lines| {
        lines
            .iter()
            .all(|line| line["applied_zxid"].as_u64() >= Some(zxid))
    });
    fleet.lose(&[1, 2]);
    fleet.start(&[1, 2], &[]);
    fleet.status("no leader", |lines| {
        let count = |role: &str| lines.iter().filter(|line| line["role"] == role).count();
        (count("recovering"), count("leader")) == (2, 0)
    });
    let (_, advice) = fleet.recovering(2);
    assert!(
        advice.contains(&format!("set `replace` to {cluster}")),
        "{advice}"
    );

    let replace = format!("auto.replace='{cluster}'");
    fleet.stop(&[1, 2]);
    fleet.start(&[1, 2], &[&replace]);
    fleet.running[&1].note("the reason", |line| {
        line.contains("still belongs to the cluster")
    });
    fleet.stop(&[3]);
    fleet.start(&[3], &[&replace]);
    let second = fleet.healthy();
    assert_ne!(second, cluster);
    assert_eq!(fleet.cli().value("/first"), "kept");
    assert!(fleet.write("/second") > zxid);
    let ephemeral = fleet
        .cli()
        .run(&words("member join g --id a --wait 2 -- true"));
    ephemeral.failed(1, "former-leases", "may still hold locks");

    // The setting names the former cluster, so it can stay.
    fleet.stop(&[1, 2, 3]);
    fleet.start(&[1, 2, 3], &[&replace]);
    assert_eq!(fleet.healthy(), second);
    assert_eq!(fleet.cli().value("/second"), "kept");
}

#[test]
fn r61_a_cluster_that_loses_all_disks_repeats_no_zxid() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let first = fleet.healthy();
    let zxid = fleet.write("/first");
    let backups = fleet.authority.folder().join("backups").join(&first);
    wait_for_archive(&fleet.cli(), &backups.to_string_lossy(), zxid);

    // The last disk is lost after it has described the cluster, and before any server has started.
    fleet.lose(&[1, 2]);
    fleet.stop(&[3]);
    fs::remove_dir_all(fleet.volume(3).join("data")).unwrap();
    fleet.start(&[1, 2, 3], &[]);
    for machine in [1, 2] {
        fleet.running[&machine].note("its loss", |line| {
            line.contains("data of this server was lost")
        });
    }
    assert_eq!(fleet.recovering(3).0["cluster"], first);

    fleet.lose(&[1, 2, 3]);
    fleet.start(&[1, 2, 3], &[]);
    fleet.waits(1, &format!("set auto.replace to {first}"));
    // Servers that wait take the operator's answer without a restart.
    let file = fleet.authority.folder().join("shared.toml");
    let shared = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{shared}\nauto.begin_empty = 'once'")).unwrap();
    let second = fleet.healthy();
    fs::write(&file, shared).unwrap();
    let empty = ["auto.begin_empty=once"];
    assert_ne!(second, first);
    let later = fleet.write("/first");
    assert!(later > zxid, "{later} after {zxid}");

    fleet.stop(&[1, 2, 3]);
    let (replace, from) = (
        format!("auto.replace='{second}'"),
        format!("auto.restore.from=backups/{first}"),
    );
    fleet.start(&[1, 2, 3], &[&replace, &from]);
    let third = fleet.healthy();
    assert!(![&first, &second].contains(&&third));
    assert_eq!(fleet.cli().ask(&["stat", "/first"])["czxid"], zxid);
    assert!(fleet.write("/third") > later);

    // Each instruction has acted.
    fleet.lose(&[1, 2, 3]);
    fleet.start(&[1, 2, 3], &[&replace, &from]);
    fleet.waits(1, "auto.restore was set before");
    fleet.stop(&[1, 2, 3]);
    fleet.start(&[1, 2, 3], &[&replace, empty[0]]);
    fleet.waits(1, &format!("a later cluster has replaced {second}"));
    fleet.waits(1, &format!("set auto.replace to {third}"));
}

#[test]
fn r61_a_new_cluster_has_what_only_the_archive_has_and_a_damaged_volume_does_not_block_it() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let first = fleet.healthy();
    fleet.stop(&[3]);
    let zxid = fleet.write("/late");
    let backups = fleet.authority.folder().join("backups").join(&first);
    wait_for_archive(&fleet.cli(), &backups.to_string_lossy(), zxid);
    fleet.lose(&[1]);
    fleet.stop(&[2]);
    for part in ["log", "checkpoint"] {
        fs::remove_dir_all(fleet.volume(2).join("data").join(part)).unwrap();
    }
    for note in fs::read_dir(backups.parent().unwrap()).unwrap().flatten() {
        if note.file_name().to_string_lossy().starts_with("auto-") {
            fs::write(note.path(), "{").unwrap();
        }
    }
    let replace = format!("auto.replace='{first}'");
    let loss = format!("auto.accept_loss={{cluster='{first}',of=['note']}}");
    fleet.start(
        &[1, 2, 3],
        &[&replace, &loss, "auto.former_session_timeout='1s'"],
    );
    assert_ne!(fleet.healthy(), first);
    assert_eq!(fleet.cli().value("/late"), "kept");
    fleet.cli().run_ok(&words("member join g --id a -- true"));
}

#[test]
fn r80_only_the_operator_chooses_between_histories() {
    let mut fleet = Fleet::new(1);
    fleet.start(&[1], &[]);
    let first = fleet.healthy();
    fleet.stop(&[1]);
    copy(&fleet.volume(1), &fleet.volume(2));
    fleet.start(&[1], &[]);
    fleet.healthy();
    let backups = fleet.authority.folder().join("backups").join(&first);
    let backups = backups.display().to_string();
    wait_for_archive(&fleet.cli(), &backups, fleet.write("/undone"));
    fleet.lose(&[1]);
    fs::rename(fleet.volume(2), fleet.volume(1)).unwrap();
    fleet.start(&[1], &[]);
    fleet.reports("other-history", true);
    let later = fleet.write("/later");
    wait_for_archive(
        &fleet.cli(),
        &format!("{backups}/history-2-server-1"),
        later,
    );
    fleet.lose(&[1]);

    let replace = format!("auto.replace='{first}'");
    fleet.start(&[1], &[&replace]);
    fleet.waits(1, "several histories");
    fleet.stop(&[1]);
    let restore = format!("auto.restore={{from='{backups}',history='server-1'}}");
    fleet.start(&[1], &[&replace, &restore]);
    assert_ne!(fleet.healthy(), first);
    assert_eq!(fleet.cli().value("/undone"), "kept");
    assert!(fleet.write("/later") > later);
}

#[test]
fn r61_a_replacement_that_cannot_succeed_is_taken_back() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let first = fleet.healthy();
    fleet.write("/first");
    fleet.stop(&[1, 2, 3]);
    fleet.listed = 1;
    fleet.start(&[1], &[&format!("auto.replace='{first}'")]);
    fleet.waits(1, "it has voted, and is not in auto.servers");
    fleet.stop(&[1]);
    fleet.listed = 3;

    // A directory blocks the staged file on each server, so the founder fails to write the first state.
    let staged = [1, 2, 3].map(|machine| fleet.volume(machine).join("staged.backup"));
    staged.iter().for_each(|path| fs::create_dir(path).unwrap());
    fleet.start(&[1, 2, 3], &[&format!("auto.replace='{first}'")]);
    let failed = || {
        fleet
            .running
            .iter()
            .find(|(_, it)| it.stderr().contains("staged.backup"))
            .map(|(machine, _)| *machine)
    };
    let founder = wait_until("the founder's error", failed, String::new);
    let _ = fleet.running.remove(&founder).unwrap().end();
    fleet.running.clear();
    staged.iter().for_each(|path| fs::remove_dir(path).unwrap());
    fleet.start(&[1, 2, 3], &[]);
    assert_eq!(fleet.healthy(), first);
    assert_eq!(fleet.cli().value("/first"), "kept");
    for log in fleet.running.values().map(Process::stderr) {
        assert!(!log.contains("was lost"), "{log}");
    }
}

#[test]
fn r61_a_cluster_that_began_by_mistake_yields_and_a_copy_stays_out() {
    let mut fleet = Fleet::new(3);
    let shared = "tls.ca = 'ca.pem'\nlog.segment_bytes = '8MiB'";
    fs::write(fleet.authority.folder().join("shared.toml"), shared).unwrap();
    fleet.start(&[1, 2, 3], &[]);
    let first = fleet.healthy();
    fleet.stop(&[2, 3]);
    fleet.lose(&[1]);
    fleet.listed = 1;
    fleet.start(&[1], &[]);
    let stray = fleet.healthy();
    fleet.stop(&[1]);
    fleet.listed = 3;
    fleet.start(&[1], &[]);
    fleet.waits(1, "serves clients");
    fleet.start(&[2, 3], &[]);
    let ended = fleet.running.remove(&1).unwrap().end();
    assert!(
        ended.stderr.contains("name the wrong one in auto.replace"),
        "{ended}"
    );
    fleet.start(&[1], &[&format!("auto.replace='{stray}'")]);
    assert_eq!(fleet.healthy(), first);

    fleet.stop(&[3]);
    fs::rename(fleet.volume(3), fleet.volume(4)).unwrap();
    fleet.listed = 4;
    fleet.start(&[4], &[]);
    fleet.waits(4, "may be a copy");
}

#[test]
fn servers_that_have_all_moved_keep_their_cluster() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let first = fleet.healthy();
    fleet.stop(&[1, 2, 3]);
    let moved = [1, 2, 3].map(|id: usize| {
        let peer = Address::free().peer;
        fleet.addresses[id - 1].peer = peer;
        format!("moved.{id}=127.0.0.1:{peer}")
    });
    fleet.start(&[1, 2, 3], &moved.each_ref().map(String::as_str));
    assert_eq!(fleet.healthy(), first);
}

#[test]
fn the_founder_of_an_empty_cluster_installs_the_standard_plugins() {
    let mut fleet = Fleet::new(1);
    fleet.start(&[1], &["auto.standard_plugins=true"]);
    fleet.healthy();
    // The others take minutes to compile in a build for tests.
    let mounts = || fleet.cli().text(&["mount", "list"]);
    wait_until("a mount", || mounts().contains('/').then_some(()), mounts);
}

/// Without backups, only the clock separates the zxids of the two clusters.
#[test]
fn r61_a_cluster_without_backups_that_loses_all_disks_repeats_no_zxid() {
    let mut fleet = Fleet::new(1);
    let shared = "tls.ca = 'ca.pem'\nlog.segment_bytes = '8MiB'";
    fs::write(fleet.authority.folder().join("shared.toml"), shared).unwrap();
    fleet.start(&[1], &[]);
    let first = fleet.healthy();
    // A cluster that began at the same zxid could get beyond a single write by chance.
    let zxids = (0..20).map(|number| fleet.write(&format!("/{number}")));
    let last = zxids.max().unwrap();

    fleet.lose(&[1]);
    fleet.start(&[1], &[]);
    assert_ne!(fleet.healthy(), first);
    assert!(!fleet.authority.folder().join("backups").exists());
    let later = fleet.write("/0");
    assert!(later > last, "{later} after {last}");
}

#[test]
fn r61_the_history_outlasts_all_disks_without_backups() {
    let mut fleet = Fleet::new(1);
    let shared = "tls.ca = 'ca.pem'\nlog.segment_bytes = '8MiB'";
    fs::write(fleet.authority.folder().join("shared.toml"), shared).unwrap();
    let history = fleet.keep_history();
    // An installation of an earlier release has no history either.
    assert!(fleet.check(&[]).stderr.contains("no server answers"));
    // Argo CD runs the check before a first installation too, when no certificate exists.
    let options = fleet.options(1, &[]);
    let mut arguments = words("cluster upgrade-check --present missing.toml");
    arguments.extend(options.iter().map(String::as_str));
    Cli::at_home(&history).run_ok(&arguments);
    fleet.start(&[1], &[]);
    let first = fleet.healthy();
    let _ = fleet.check(&[]).succeeded();

    fleet.lose(&[1]);
    fleet.start(&[1], &[]);
    fleet.waits(1, "get its volumes back");
    fleet.stop(&[1]);
    let empty = ["auto.begin_empty=once"];
    let _ = fleet.check(&empty).succeeded();
    fleet.start(&[1], &empty);
    let second = fleet.healthy();
    let note = history.join(format!("served-{second}"));
    fs::remove_file(&note).unwrap();
    wait_until(
        "the note again",
        || note.exists().then_some(()),
        String::new,
    );
    let ephemeral = fleet
        .cli()
        .run(&words("member join g --id a --wait 2 -- true"));
    ephemeral.failed(1, "former-leases", "may still hold locks");

    // Instructions that have acted neither begin a cluster nor excuse the silence of its servers.
    fleet.lose(&[1]);
    let left_over = [empty[0], &format!("auto.replace='{first}'")];
    assert!(fleet.check(&left_over).stderr.contains("no server answers"));
    fleet.start(&[1], &empty);
    fleet.waits(1, "get its volumes back");
}

#[test]
fn a_change_that_could_cost_the_majority_is_refused() {
    let mut fleet = Fleet::new(3);
    fleet.start(&[1, 2, 3], &[]);
    let replace = format!("auto.replace='{}'", fleet.healthy());
    let _ = fleet.check(&[]).succeeded();
    let mistyped = fleet.check(&["log.segment_byte=8MiB"]);
    mistyped.failed(2, "configuration", "segment_byte");
    fleet.listed = 5;
    let _ = fleet.check(&[]).succeeded();
    fleet.listed = 1;
    fleet
        .check(&[])
        .failed(1, "not-ready", "folkmoot cluster remove 3");

    fleet.listed = 3;
    fleet.stop(&[3]);
    let down = fleet.addresses[2].client.to_string();
    fleet.check(&[]).failed(1, "not-ready", &down);
    fleet
        .check(&[&replace])
        .failed(1, "not-ready", "names the cluster that serves");
    fleet.stop(&[2]);
    fleet.status("no leader", |lines| {
        lines.iter().all(|line| line["role"] != "leader")
    });
    let _ = fleet.check(&[&replace]).succeeded();
    fleet.listed = 1;
    fleet
        .check(&[&replace])
        .failed(1, "not-ready", "folkmoot cluster remove 3");
    fleet.listed = 3;
    fleet.stop(&[1]);
    assert!(fleet.check(&[]).stderr.contains("no server answers"));
    let _ = fleet.check(&[&replace]).succeeded();

    // A firewall can hide servers that the present list has, and the next one lacks.
    let present = fleet.authority.folder().join("present.toml");
    fs::write(
        &present,
        format!("auto.servers = ['{}']", fleet.addresses[4]),
    )
    .unwrap();
    let (options, present) = (fleet.options(1, &[&replace]), present.to_string_lossy());
    let mut arguments = vec![
        "cluster",
        "upgrade-check",
        "--timeout=2",
        "--present",
        &present,
    ];
    arguments.extend(options.iter().map(String::as_str));
    assert!(
        fleet
            .authority
            .cli_of(1)
            .run(&arguments)
            .stderr
            .contains("no server answers")
    );
}

#[test]
fn the_files_of_init_are_not_replaced() {
    let mut fleet = Fleet::new(1);
    fleet.start(&[1], &["bootstrap=bootstrap.json"]);
    let ended = fleet.running.remove(&1).unwrap().end();
    ended.failed(2, "configuration", "belongs to a server without [auto]");
}
