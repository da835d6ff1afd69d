//! `folkmoot plugin new`, `test`, `build` and `dev`, from an empty directory to a running plugin.
//!
//! This builds the SDK from the crates in the binary, as an author does. The tutorials and later
//! runs use that build again.

use std::fs;

use folkmoot_e2e::projects::{BUILD, attempt, author, share_sdk};
use folkmoot_e2e::{Process, Signal, free_ports};
use serde_json::json;

#[test]
fn a_new_recipe_passes_its_test_and_serves_calls() {
    let home = tempfile::tempdir().unwrap();
    let author = author(home.path(), env!("CARGO_TARGET_TMPDIR"));
    author.run_ok(&["plugin", "new", "stock"]);
    share_sdk(&home.path().join("stock"));
    author
        .run(&["plugin", "new", "stock"])
        .failed(1, "exists", "stock exists already");

    // Scenarios run on the component, the tests of the language natively.
    let scenario = home.path().join("stock/scenarios/two.txt");
    let calls =
        "# Bob has a session of his own.\nadd {\"amount\": 5}\nbob: take {\"amount\": 6}\n=> 5\n";
    fs::write(&scenario, format!("{calls}bob: => too-few\n")).unwrap();
    let test = || author.start(&["plugin", "test", "stock"]).end_within(BUILD);
    let tested = test().succeeded();
    assert!(
        tested.stderr.contains("test result: ok. 1 passed"),
        "{tested}"
    );
    assert_eq!(tested.json()["scenarios"], 2, "{tested}");
    let add = &tested.json()["limits"][0];
    assert_eq!(
        [&add["name"], &add["budget"][0]["measure"]],
        ["add", "fuel"]
    );
    fs::write(&scenario, format!("{calls}bob: => -1\n")).unwrap();
    let reason = "two.txt:5: expected -1, not too-few: 6 are wanted, but the stock is 5";
    test().failed(1, "scenario-failed", reason);

    let built = author.start(&["plugin", "build", "stock"]);
    let built = built.end_within(BUILD).succeeded().json();
    let operations = &built["description"]["operations"];
    assert_eq!(operations[0]["name"], "add", "{built}");
    // Only a plugin that derives its schemas pays for that code.
    assert!(built["bytes"].as_u64().unwrap() < 250_000, "{built}");
    let plain = author.ask(&["plugin", "inspect", "counter"]);
    assert!(plain["bytes"].as_u64().unwrap() < 200_000, "{plain}");

    let inspected = author.ask(&["plugin", "inspect", "stock/target/stock.wasm"]);
    assert_eq!(&inspected["operations"], operations);
    let imports = inspected["imports"].as_array().unwrap();
    assert!(imports.contains(&json!("folkmoot:plugin/tree@0.1.0")));

    let ports = free_ports(2);
    let (peer, client) = (ports[0].to_string(), ports[1].to_string());
    let ports = ["--peer-port", &peer, "--client-port", &client];
    let dev = [&["plugin", "dev", "stock"], &ports[..]].concat();
    // The environment never chooses a cluster that is not for development.
    let elsewhere = author.clone().with("FOLKMOOT_CONTEXT", "production.toml");
    let mut dev = Process::start(&mut elsewhere.command(&dev));
    let mounted = attempt(&mut dev, 1);
    assert!(mounted.contains("is mounted at /stock"), "{mounted}");
    let named = format!("development cluster at 127.0.0.1:{client}");
    assert!(mounted.contains(&named), "{mounted}");
    let configure = ["mount", "add", "/stock", "stock", "--config", ""];
    assert_eq!(author.ask(&configure)["digest"], inspected["digest"]);
    let by_hand = author.ask(&["plugin", "install", "counter", "--name", "stock"]);
    author
        .run(&configure)
        .failed(2, "configuration", "several plugins match");
    let amount = json!({"amount": 5}).to_string();
    assert_eq!(author.ask(&["call", "/stock", "add", &amount]), 5);

    // A change replaces the plugin, and the stock remains.
    let source = home.path().join("stock/src/lib.rs");
    let text = fs::read_to_string(&source).unwrap();
    let changed = text.replace(
        r#"_ => return Err(operation.unknown()),"#,
        r#"_ => panic!("out of order"),"#,
    );
    assert_ne!(changed, text);
    // Replace the file in one step, so that there is only one change.
    let next = home.path().join("next.rs");
    fs::write(&next, changed).unwrap();
    fs::rename(&next, &source).unwrap();
    let replaced = attempt(&mut dev, 2);
    assert!(replaced.contains("is mounted at /stock"), "{replaced}");
    let plugins = author.ask(&["plugin", "list"]).to_string();
    assert!(plugins.contains(by_hand["digest"].as_str().unwrap()));
    assert_ne!(author.ask(&configure)["digest"], inspected["digest"]);
    let crashed = author.run(&["call", "/stock", "crash", &amount]);
    assert_eq!(crashed.error()["error"], "plugin-fault", "{crashed}");
    dev.note("the panic", |line| line.contains("out of order"));
    dev.note("the fault", |line| line.contains("plugin fault: trap"));
    assert_eq!(author.ask(&["call", "/stock", "take", &amount]), 0);

    // The file that cargo has built is a core module. It becomes the component that is mounted.
    let module = home
        .path()
        .join("stock/target/wasm32-unknown-unknown/guest/stock.wasm");
    assert!(fs::read(&module).unwrap().starts_with(b"\0asm\x01\0\0\0"));
    let installed = author.ask(&["plugin", "install", &module.to_string_lossy()]);
    let mounts = author.ask(&["mount", "list"]);
    assert_eq!(installed["digest"], mounts[0]["digest"], "{mounts}");
    dev.signal(Signal::INT);
    let _ = dev.end().succeeded();
}
