//! A standard failure detector of a group, with processes that stop sending heartbeats.

use folkmoot_e2e::{Cli, Cluster, Process, Signal, guest};

use crate::support::{cli_without, idle_member, wait_for_member, words};

/// Joins a member whose session does not expire during this test.
fn member(cli: &Cli, id: &str) -> Process {
    idle_member(cli, &format!("workers --id {id} --session-timeout 30"))
}

fn wait_for_state(cli: &Cli, id: &str, expected: &str) {
    wait_for_member(cli, id, |member| member["state"] == expected);
}

#[test]
fn a_silent_member_is_suspected_before_its_session_expires() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.install("policies/fixed-timeout");
    let configuration = cluster.folder().join("detector.json");
    std::fs::write(&configuration, "{\"suspect-after\": 0.3}").expect("a file");
    let configuration = configuration.to_string_lossy();
    let choice = ["detector", "set", "workers", "fixed-timeout", "--configure"];
    // A detector that rejects its configuration is not set.
    let nonsense = cluster.folder().join("nonsense.json");
    std::fs::write(&nonsense, "{\"suspect-after\": \"late\"}").expect("a file");
    let nonsense = nonsense.to_string_lossy();
    cli.run(&[choice.as_slice(), &[&*nonsense]].concat())
        .failed(1, "bad-configuration", "/suspect-after: want number");
    assert_eq!(cli.ask(&["detector", "show"]), serde_json::json!([]));
    cli.run_ok(&[choice.as_slice(), &[&*configuration]].concat());
    cli.run_ok(&words("detector set workers fixed-timeout@0.1.0"));
    assert_eq!(cli.ask(&["detector", "show"])[0]["configuration"], "");
    cli.run_ok(&words(
        r#"detector set workers fixed-timeout --config {"suspect-after":0.4}"#,
    ));
    assert_eq!(
        cli.ask(&["detector", "show"])[0]["configuration"],
        r#"{"suspect-after":0.4}"#
    );
    cli.run_ok(&[choice.as_slice(), &[&*configuration]].concat());
    let _lives = member(&cli, "w1");
    let mut silent = member(&cli, "w2");
    silent.signal(Signal::STOP);
    wait_for_state(&cli, "w2", "suspect");
    let shown = cli.ask(&["detector", "show"]);
    assert_eq!(shown[0]["faults"], 0, "{shown}");
    assert!(
        shown[0]["answered_ms"].is_u64(),
        "the detector has not answered: {shown}"
    );
    wait_for_state(&cli, "w1", "alive");
    silent.signal(Signal::CONT);
    wait_for_state(&cli, "w2", "alive");

    // The next leader calls the detector, too.
    silent.signal(Signal::STOP);
    let leader = cluster.leader();
    cluster.kill(leader);
    let cli = cli_without(&cluster, leader);
    wait_for_state(&cli, "w2", "suspect");
    silent.signal(Signal::CONT);
    wait_for_state(&cli, "w2", "alive");
}

#[test]
fn a_component_is_simulated_beside_the_standard_detectors() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let recording = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../cli/trials/recordings/one-busy-machine.txt"
    );
    let simulate = |policy: &str| {
        let policy = guest(policy);
        let options = [
            "--recording",
            recording,
            "--policy",
            policy.to_str().unwrap(),
        ];
        cli.run(&[&words("detector simulate --traces none"), &options[..]].concat())
    };
    let ran = simulate("policies/fixed-timeout").succeeded();
    let outcomes: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(outcomes[0]["own"]["expiry"], outcomes[0]["fixed"]["expiry"]);
    assert!(outcomes[0]["own"].is_object(), "{ran}");
    let ran = simulate("examples/local-health").succeeded();
    assert!(ran.stdout.contains("\"own\""), "{ran}");
}
