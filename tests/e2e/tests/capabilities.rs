//! An operator allows a component its capabilities, and takes them away again.

use folkmoot_e2e::{Cluster, Signal, guest, wait_until};
use serde_json::json;

use crate::support::words;

#[test]
fn a_recipe_does_what_its_operator_allows() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let gate = guest("for-tests/gate");
    let gate = gate.to_string_lossy();
    let inspected = cli.ask(&["plugin", "inspect", &gate]);
    assert_eq!(
        inspected["capabilities"],
        json!(["revoke", "clock", "outside"])
    );
    assert_eq!(inspected["needs_feature_level"], 5);
    cli.install("for-tests/gate");
    cli.run_ok(&words("create /fleet"));

    let mounted = cli.run(&words("mount add /gate gate --allow read:/fleet"));
    let warnings = mounted.succeeded().stderr;
    let warns = |kind| warnings.contains(&format!("needs the capability {kind}"));
    assert_eq!(
        ["revoke", "clock", "outside"].map(warns),
        [true, true, false]
    );
    cli.run(&words("call /gate now {}"))
        .failed(1, "not-granted", "--allow clock");
    cli.run_ok(&words(
        "mount upgrade /gate gate --allow clock --allow revoke",
    ));
    assert!(cli.ask(&words("call /gate now {}")).to_string().len() >= 13);

    // A change outside ends the wait, under another leader. The revocation then stops the job.
    let request = r#"{"name":"a","path":"/fleet/open"}"#;
    let job = "trap 'echo stopped; exit' TERM; echo runs; sleep 600 & wait";
    let holder = cli.start(&["hold", "/gate", "acquire", request, "--", "sh", "-c", job]);
    let waits = || cli.run(&words("ls /gate/queue")).stdout.find("a#");
    wait_until("the wait", waits, || holder.stderr());
    cli.run_ok(&words("cluster transfer"));
    let mut recording = cli.start(&words("plugin record /gate --seconds 600"));
    recording.note("the warning", |line| line.contains("gate.recording"));
    cli.run_ok(&words("create /fleet/open"));
    holder.line("the job", |line| line == "runs");
    cli.run_ok(&words("call /gate now {}"));
    cli.run_ok(&["call", "/gate", "preempt", r#"{"path":"holders/a"}"#]);
    holder.line("the end of the job", |line| line == "stopped");
    let _ = holder.end();
    recording.signal(Signal::INT);
    let _ = recording.end().succeeded();
    let replayed = cli.ask(&["plugin", "replay", &gate, "gate.recording"]);
    assert_eq!(replayed["different"], 0, "{replayed}");
    assert!(replayed["compared"].as_u64() >= Some(2), "{replayed}");

    let capabilities = || cli.ask(&words("mount show /gate"))["capabilities"].take();
    cli.run_ok(&words("mount add /gate gate --withdraw read:/fleet"));
    cli.run_ok(&words(
        "mount upgrade /gate gate --config other --withdraw clock",
    ));
    assert_eq!(capabilities(), json!(["revoke"]));
    cli.run_ok(&words("mount rollback /gate"));
    assert_eq!(capabilities(), json!(["revoke", "clock"]));
    let shown = cli.text(&words("mount show /gate"));
    assert!(shown.contains("capabilities: revoke, clock"), "{shown}");
}
