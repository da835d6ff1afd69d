//! Runs the workers of `examples/three-languages`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::process::Command;
use std::time::Duration;

use folkmoot_client::{Client, ContextChoice, Session};
use folkmoot_conformance::{Language, start_cluster};
use folkmoot_e2e::{Cluster, Process, Signal, wait_until};

const PARTITIONS: usize = 12;

/// Returns the owner of each partition after these lines of the workers. Panics if a partition has two
/// owners at any time, or if its token does not increase.
fn owners(log: &str) -> BTreeMap<&str, &str> {
    let (mut owners, mut tokens) = (BTreeMap::new(), BTreeMap::new());
    for line in log
        .split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'))
    {
        match line.split(' ').collect::<Vec<_>>()[..] {
            [worker, "assigned", partition, token] => {
                let former = owners.insert(partition, worker);
                assert_eq!(former, None, "two owners at `{line}` in\n{log}");
                let token: u64 = token.parse().unwrap();
                let former = tokens.insert(partition, token);
                assert!(former <= Some(token), "an old token at `{line}` in\n{log}");
            }
            [worker, "revoked" | "lost", partition] => {
                owners.retain(|owned, owner| (*owned, *owner) != (partition, worker));
            }
            // It owns each partition until its callback has run.
            [_, "stopping"] => {}
            [worker, "killed"] => owners.retain(|_, owner| *owner != worker),
            _ => panic!("an unknown line `{line}` in\n{log}"),
        }
    }
    owners
}

pub(crate) async fn connect(cluster: &Cluster, timeout: Duration) -> Client {
    let context = Some(cluster.folder().join("context.toml"));
    let config = ContextChoice {
        context,
        ..ContextChoice::default()
    }
    .resolve()
    .unwrap();
    Client::connect(config.session_timeout(timeout))
        .await
        .unwrap()
}

pub(crate) async fn open_session(cluster: &Cluster) -> Session {
    connect(cluster, Duration::from_secs(10))
        .await
        .open_session()
        .await
        .unwrap()
}

/// Returns the values that the workers have recorded, in the order of their writes.
#[tokio::main(flavor = "current_thread")]
async fn handovers(cluster: &Cluster) -> Vec<String> {
    let session = open_session(cluster).await;
    let mut entries = Vec::new();
    for name in session.children("/handovers").await.unwrap().names {
        assert!(name.starts_with("gain-"), "{name} ignores the settings");
        let node = session.get(&format!("/handovers/{name}")).await.unwrap();
        entries.push(String::from_utf8(node.data).unwrap());
    }
    entries
}

#[test]
#[should_panic = "two owners at `b assigned 1 9`"]
fn the_check_finds_two_owners() {
    owners("a assigned 1 7\nb assigned 1 9\na revoked 1\n");
}

#[test]
fn workers_in_all_languages_share_a_map() {
    if Language::installed() != Language::ALL {
        return;
    }
    let programs = Language::ALL.map(Language::worker);
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.install("policies/sticky-balanced");
    let readme = include_str!("../../../examples/three-languages/README.md");
    for command in readme
        .lines()
        .filter_map(|line| line.strip_prefix("$ folkmoot "))
    {
        if command.contains("create") {
            cli.run_ok(&command.split(' ').collect::<Vec<_>>());
        }
    }
    cli.run_ok(&["put", "--parents", "/settings/prefix", "gain-"]);

    // All workers append to one file, which so has the order of their lines.
    let file = cluster.folder().join("workers.log");
    File::create(&file).unwrap();
    let log = || std::fs::read_to_string(&file).unwrap();
    let start = |index: usize, id: &str| {
        let worker = programs[index].command(&cluster.folder(), &cluster.endpoint(1));
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"exec "$@" >> workers.log"#, "sh"]);
        shell.arg(worker.get_program()).args(worker.get_args());
        for (name, value) in worker.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        Process::start(shell.args([id, "10"]).current_dir(cluster.folder()))
    };
    let share = |workers: &[(&str, &Process)]| {
        let is_even = || {
            let log = log();
            let owners = owners(&log);
            let count = |id| owners.values().filter(|owner| **owner == id).count();
            let even = PARTITIONS / workers.len();
            let shares = Vec::from_iter(workers.iter().map(|(id, _)| count(*id)));
            let is_fair =
                |share: &usize| (even..=PARTITIONS.div_ceil(workers.len())).contains(share);
            (shares.iter().all(is_fair) && shares.iter().sum::<usize>() == PARTITIONS).then_some(())
        };
        let errors = || {
            workers
                .iter()
                .map(|(_, worker)| worker.stderr())
                .collect::<String>()
        };
        wait_until("even shares", is_even, || log() + &errors());
    };

    let rust = start(0, "rust");
    share(&[("rust", &rust)]);
    let mut python = start(1, "python");
    share(&[("rust", &rust), ("python", &python)]);
    let mut go = start(2, "go");
    share(&[("rust", &rust), ("python", &python), ("go", &go)]);

    let java = start(3, "java");
    let node = start(4, "typescript");
    share(&[
        ("rust", &rust),
        ("python", &python),
        ("go", &go),
        ("java", &java),
        ("typescript", &node),
    ]);

    // Each language hands partitions over, and gets some.
    for mut worker in [rust, java, node] {
        worker.signal(Signal::TERM);
        let _ = worker.end().succeeded();
    }
    share(&[("python", &python), ("go", &go)]);
    let second = start(0, "rust-2");
    share(&[("rust-2", &second), ("python", &python), ("go", &go)]);

    // The other workers get these partitions only after the session's timeout.
    second.kill();
    let mut appended = File::options().append(true).open(&file).unwrap();
    std::io::Write::write_all(&mut appended, b"rust-2 killed\n").unwrap();
    share(&[("python", &python), ("go", &go)]);
    for worker in [&mut python, &mut go] {
        worker.signal(Signal::TERM);
    }
    let _ = (python.end().succeeded(), go.end().succeeded());

    // The cluster's own record: no guarded write comes after one of a later owner.
    let entries = handovers(&cluster);
    let (mut tokens, mut writers) = (BTreeMap::new(), BTreeSet::new());
    let log = log();
    owners(&log);
    for entry in &entries {
        let words: Vec<_> = entry.split(' ').collect();
        let [worker, partition, token] = words[..] else {
            panic!("{entry}")
        };
        assert!(
            log.contains(&format!("{worker} assigned {partition} {token}\n")),
            "{entry}"
        );
        let token: u64 = token.parse().unwrap();
        assert!(
            tokens.insert(partition, token) <= Some(token),
            "{entries:?}"
        );
        writers.insert(worker);
    }
    assert_eq!(tokens.len(), PARTITIONS);
    assert!(
        writers.is_superset(&["go", "java", "python", "rust", "typescript"].into()),
        "{writers:?}"
    );
}
