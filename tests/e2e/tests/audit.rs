//! The audit log of real servers.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use folkmoot_e2e::{Cli, Cluster, Process, Signal, free_ports, wait_until};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use serde_json::Value;

use crate::support::{cli_without, rebuild_files, start_dev, wait_until_ready, words};

/// Creates a cluster whose servers write small files below `audit` in the home directory.
fn audited(servers: usize) -> Cluster {
    audited_from(servers, None)
}

fn audited_from(servers: usize, backup: Option<&str>) -> Cluster {
    let home = tempfile::tempdir().unwrap();
    let option = format!("--audit={}/audit", home.path().display());
    let options = ["--segment-bytes", "8MiB", &option];
    let cluster = match backup {
        Some(backup) => Cluster::restore_with(home, servers, backup, &options),
        None => Cluster::init_in(home, servers, &options),
    };
    for id in 1..=servers as u64 {
        cluster.configure(id, |config| {
            let audit = config["audit"].as_table_mut().unwrap();
            audit.extend(toml::toml! {
                every_ms = 20
                file_bytes = "16KiB"
            });
        });
    }
    cluster
}

fn directory(cluster: &Cluster, server: u64) -> String {
    let clusters = fs::read_dir(cluster.folder().with_file_name("audit"));
    let own = clusters.unwrap().next().unwrap().unwrap().path();
    format!("{}/server-{server}", own.display())
}

/// Returns the files with the lines of a server, in order.
fn files(cluster: &Cluster, server: u64) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory(cluster, server)).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|ending| ending == "jsonl"));
    files.sort();
    files
}

/// Waits until `audit verify` proves a range that ends at `zxid` or later, and returns its report.
fn wait_for_line(cli: &Cli, place: &str, zxid: u64) -> Value {
    let verify = || cli.run(&["audit", "verify", place]);
    let proved = || {
        let report: Value = serde_json::from_str(&verify().stdout).ok()?;
        let log = report["clusters"].as_array()?.last()?;
        (log["proved"].as_array()?.last()?["last"].as_u64()? >= zxid).then_some(report)
    };
    wait_until("the audited write", proved, || verify().to_string())
}

fn write(cli: &Cli, path: &str) -> u64 {
    cli.ask(&["create", path, "secret"])["zxid"]
        .as_u64()
        .unwrap()
}

fn show(cli: &Cli, arguments: &str) -> Vec<Value> {
    let shown = cli
        .run(&words(&format!("audit show {arguments}")))
        .succeeded();
    let decode = |line| serde_json::from_str(line).unwrap();
    shown.stdout.lines().map(decode).collect()
}

fn kinds(report: &Value) -> Vec<&str> {
    let flaws = report["flaws"].as_array().unwrap().iter();
    flaws.map(|flaw| flaw["kind"].as_str().unwrap()).collect()
}

#[test]
fn a_killed_server_continues_its_lines_and_changes_are_found() {
    let mut cluster = audited(3).start_all();
    let (cli, killed) = (cluster.cli(), cluster.leader());
    let mut writers = cli_without(&cluster, killed).start(&words("bench write --seconds 1000"));
    for _ in 0..2 {
        let before = write(&cli, &format!("/{}", cluster.process(killed).id()));
        wait_for_line(&cli, "audit", 1);
        wait_for_line(&cli, &directory(&cluster, killed), before + 200);
        cluster.kill(killed);
        cluster.start_server(killed);
    }
    writers.signal(Signal::TERM);
    let _ = writers.end();
    let last = write(&cli, "/last");
    for server in 1..=3 {
        let report = wait_for_line(&cli, &directory(&cluster, server), last);
        assert_eq!(kinds(&report), [""; 0], "{report}");
        assert_eq!(report["clusters"][0]["proved"][0]["first"], 1);
    }
    cli.run_ok(&["audit", "verify", "audit"]);

    let file = files(&cluster, killed).remove(0);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o77, 0);
    let content = fs::read_to_string(&file).unwrap();
    assert!(!content.contains("secret"));
    fs::write(&file, content.replacen("\"client\"", "\"nobody\"", 1)).unwrap();
    fs::remove_file(&files(&cluster, killed % 3 + 1)[1]).unwrap();
    let verified = cli.run(&["audit", "verify", "audit"]);
    assert_eq!(verified.code, Some(1), "{verified}");
    let report = verified.json();
    for kind in ["edited", "differing", "removed"] {
        assert!(kinds(&report).contains(&kind), "{report}");
    }
    assert_eq!(show(&cli, "audit --identity nobody"), [Value::Null; 0]);
}

/// The log of a restored cluster lacks its beginning, so a server without data gets a snapshot.
#[test]
fn a_restore_begins_another_log_and_a_gap_is_filled_from_another_server() {
    let former = audited(1).start_all();
    wait_for_line(&former.cli(), "audit", write(&former.cli(), "/a"));
    let backup = former.folder().join("b").display().to_string();
    former.cli().run_ok(&["backup", "create", &backup]);
    let mut cluster = audited_from(3, Some(&backup)).start_all();
    let behind = cluster.leader() % 3 + 1;
    let cli = cli_without(&cluster, behind);
    let first = write(&cli, "/b");
    wait_for_line(&cli, "audit", first);
    wait_for_line(&cli, &directory(&cluster, behind), first);
    cluster.kill(behind);
    write(&cli, "/missed");
    rebuild_files(&cluster, behind);
    cluster.start_server(behind);
    let problem = cluster.wait_for_problem(behind, "audit", false);
    assert!(problem.contains("has a gap"), "{problem}");
    let last = write(&cli, "/c");
    let alone = wait_for_line(&cli, &directory(&cluster, behind), last);
    assert_eq!(kinds(&alone), ["missing"]);
    for server in 1..=3 {
        wait_for_line(&cli, &directory(&cluster, server), last);
    }

    let both = format!("audit {}", directory(&former, 1));
    let report = cli.ask(&words(&format!("audit verify {both}")));
    assert_eq!(report["clusters"].as_array().unwrap().len(), 2);
    assert!(
        report["clusters"][1]["proved"][0]["first"]
            .as_u64()
            .unwrap()
            < first
    );
    let created = show(&cli, &format!("{both} --path /a --path /missed"));
    assert_eq!(
        [&created[0]["paths"][0], &created[1]["paths"][0]],
        ["/a", "/missed"]
    );
}

/// The checkpoints pass the lines, so these come from entries that the log has kept for them.
#[test]
fn a_place_that_fails_is_reported_and_gets_its_lines_later() {
    let mut cluster = audited(1).start_all();
    let cli = cluster.cli();
    wait_for_line(&cli, "audit", write(&cli, "/a"));
    let place = cluster.folder().with_file_name("audit");
    fs::rename(&place, place.with_extension("away")).unwrap();
    fs::write(&place, "not a directory").unwrap();
    let load = "bench load --clients 1 --pipeline 1 --value-size 500000 --nodes 80";
    cli.run_ok(&words(load));
    let problem = cluster.wait_for_problem(1, "audit", true);
    assert!(problem.contains("[audit]"), "{problem}");
    cluster.kill(1);
    fs::remove_file(&place).unwrap();
    fs::rename(place.with_extension("away"), &place).unwrap();
    cluster.start_server(1);
    let report = wait_for_line(&cli, "audit", write(&cli, "/b"));
    assert_eq!(kinds(&report), [""; 0], "{report}");
}

#[test]
fn an_object_store_takes_the_lines() {
    let store = tempfile::tempdir().unwrap();
    let (variables, _) = folkmoot_test_s3::serve(store.path());
    let cluster = audited(1);
    let place = "s3://backups/audit";
    cluster.configure(1, |config| config["audit"]["directory"] = place.into());
    let set = |cli: Cli, (name, value)| cli.with(name, value);
    let cli = variables.into_iter().fold(cluster.cli(), set);
    let config = cluster.config(1).display().to_string();
    for path in ["/a", "/b"] {
        let server = cli.start(&["server", "--config", &config, "--never-started", "1"]);
        cluster.leader();
        let report = wait_for_line(&cli, place, write(&cli, path));
        assert_eq!(kinds(&report), [""; 0], "{report}");
        assert_eq!(report["clusters"][0]["proved"][0]["first"], 1);
        server.kill();
    }
}

#[test]
fn show_filters_the_lines_of_dev() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let _dev = wait_until_ready(start_dev(&cli, &free_ports(2), &["--audit"]));
    let place = "folkmoot-data/audit";
    write(&cli, "/pay");
    let _ = cli.run(&["set", "/pay/none", "secret"]);
    wait_for_line(&cli, place, write(&cli, "/payroll"));
    let count = |filter: &str| show(&cli, &format!("{place} {filter}")).len();
    assert_eq!(count("--path /pay/"), 2);
    assert_eq!(count("--path /pay --identity cli*"), 2);
    assert_eq!(count("--path /pay --identity cli"), 0);
    let refused = show(&cli, &format!("{place} --refused")).remove(0);
    assert!(
        refused["address"]
            .as_str()
            .unwrap()
            .starts_with("127.0.0.1:")
    );
    // It was opened, refused and closed.
    assert_eq!(count(&format!("--session {}", refused["session"])), 3);
    let time = refused["time"].as_str().unwrap();
    assert_eq!(count(&format!("--refused --since {time}")), 1);
    assert_eq!(count(&format!("--refused --until {time}")), 0);
    let text = cli.text(&["audit", "show", place, "--refused"]);
    assert!(text.ends_with(") set /pay/none: no-node\n"), "{text}");

    fs::create_dir(home.path().join("empty")).unwrap();
    for (arguments, message) in [
        ("verify empty", "there is no audit log"),
        ("show missing", "cannot list"),
        ("verify folkmoot-data/audit --from 9999", "ends before"),
    ] {
        let failed = cli.run(&words(&format!("audit {arguments}")));
        assert!(
            failed.code != Some(0) && failed.stderr.contains(message),
            "{failed}"
        );
    }
}

#[test]
fn with_a_document_control_requests_are_logged_before_they_begin() {
    let cluster = audited(3).start_all();
    let (cli, folder) = (cluster.cli(), cluster.folder());
    cli.run_ok(&words("backup create unlogged"));
    let document = "[role.admin]\nmembers = ['client', 'ops/*']\nmanage = ['*']\n\
                    [role.pay]\nmembers = ['pay']\nwrite = ['/pay']";
    fs::write(folder.join("access.toml"), document).unwrap();
    let apply = || cli.run(&words("auth apply cluster/access.toml"));
    let applied = || (apply().code == Some(0)).then_some(());
    wait_until("the document", applied, || apply().to_string());
    cluster.wait_for_agreement();
    let [ann, pay] = [("ops/ann", "ann"), ("pay", "pay")].map(|(name, out)| {
        cli.run_ok(&["certificate", "client", "--name", name, "--out", out]);
        let context = folder.with_file_name(out).join("context.toml");
        cli.clone().with("FOLKMOOT_CONTEXT", context)
    });
    let _ = pay.run(&["create", "/shop"]);
    let backup = ann.ask(&words("backup create logged"));
    ann.run_ok(&words("cluster transfer"));
    cluster.leader_of(3);
    let _ = ann.run(&words("cluster remove 9"));
    wait_for_line(&cli, "audit", write(&cli, "/last"));

    let denied = show(&cli, "audit --identity pay --refused").remove(0);
    assert_eq!(denied["paths"][0], "/shop");
    assert_eq!(denied["result"], "access-denied");
    let backups = show(&cli, "audit --path cluster:backups");
    assert_eq!(
        (backups.len(), &backups[0]["identity"]),
        (1, &"ops/ann".into())
    );
    assert!(backups[0]["zxid"].as_u64() <= backup["zxid"].as_u64());
    let changes = show(&cli, "audit --identity ops/* --path cluster:servers");
    assert_eq!(changes[0]["operation"], "transfer-leadership");
    let removal = changes.last().unwrap();
    assert!(removal["operation"] == "remove-server" && removal["name"] == "9");
}

/// Gives `shop/web` a certificate for 90 days, from a new intermediate CA that lasts for two.
fn issue_below_expiring_ca(cluster: &Cluster) {
    let read = |file: &str| fs::read_to_string(cluster.folder().join(file)).unwrap();
    let (root, key) = (read("ca.pem"), KeyPair::from_pem(&read("ca.key")).unwrap());
    let issuer = Issuer::from_ca_cert_pem(&root, key).unwrap();
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap();
    params.not_after = params.not_before + Duration::from_secs(2 * 24 * 3600);
    let own = params.signed_by(&key, &issuer).unwrap().pem();
    let folder = cluster.folder().with_file_name("middle");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("ca.pem"), own + &root).unwrap();
    fs::write(folder.join("ca.key"), key.serialize_pem()).unwrap();
    let issue = "certificate client --name shop/web --valid-for 90d --authority middle --out web";
    cluster.cli().run_ok(&words(issue));
}

#[test]
fn an_auditor_finds_grants_refusals_and_former_documents() {
    let cluster = audited(1).start_all();
    let (cli, folder) = (cluster.cli(), cluster.folder());
    let mut exports = Vec::new();
    let mut export = || {
        let zxid = write(&cli, &format!("/{}", exports.len()));
        exports.push((zxid.to_string(), cli.text(&["auth", "export"])));
    };
    export();
    for read in ["'/shop'", "'/shop', '/payroll'", "'/shop'"] {
        let document = format!(
            "role.admin = {{ members = ['client'], manage = ['*'] }}\n\
             role.shop = {{ members = ['shop/*'], read = [{read}] }}"
        );
        fs::write(folder.join("access.toml"), document).unwrap();
        cli.run_ok(&words("auth apply cluster/access.toml"));
        export();
    }
    let [web, old] = [("web", " --valid-for 3d"), ("old", "")].map(|(name, end)| {
        let command = format!("certificate client --name shop/{name} --out {name}{end}");
        let issued = cli.run(&words(&command)).succeeded();
        assert_eq!(issued.stderr.contains("--valid-for"), end.is_empty());
        let context = folder.with_file_name(name).join("context.toml");
        cli.clone().with("FOLKMOOT_CONTEXT", context)
    });
    let _ = web.run(&words("backup create copy"));
    let _ = web.run(&words("cluster transfer"));
    let _ = web.run(&words("auth token shop/web --valid-for 1h"));
    let _ = cli.run(&words("cluster remove 1"));

    // New credentials cause no warning, however short they are.
    let token = cli.text(&words("auth token shop/job --valid-for 3d"));
    fs::write(folder.join("token"), token).unwrap();
    cli.run_ok(&words("--key cluster/token auth whoami"));
    let status = cli.ask(&["cluster", "status"]).to_string();
    assert!(!status.contains("expires within"), "{status}");
    issue_below_expiring_ca(&cluster);
    web.run_ok(&["auth", "whoami"]);
    let warning =
        "\"shop/web\" uses a certificate from an intermediate CA that expires within 2 days";
    for (reader, sees) in [(&cli, true), (&web, true), (&old, false)] {
        let status = Process::start(&mut reader.command(&["cluster", "status"]));
        let status = status.end().succeeded().stderr;
        assert_eq!(status.contains(warning), sees, "{status}");
        assert!(status.contains("is healthy"), "{status}");
    }

    let listed = cli.ask(&["certificate", "list"]);
    assert_eq!(listed[3]["identity"], "shop/old");
    let key = listed[3]["key"].as_str().unwrap();
    old.run_ok(&["auth", "whoami"]);
    cli.run_ok(&["auth", "revoke", key]);
    let _ = old.run(&words("backup create copy"));
    cli.run_ok(&words("auth token shop/ghost --valid-for 1h"));
    export();
    wait_for_line(&cli, "audit", write(&cli, "/last"));

    for (zxid, exported) in &exports {
        assert_eq!(
            cli.text(&["audit", "document", "audit", "--at", zxid]),
            *exported
        );
    }
    let failed = cli.run(&words("audit document audit --at 9999"));
    assert!(failed.stderr.contains("ends with zxid"), "{failed}");
    for (filter, text, is_shown) in [
        ("--about shop/old", "+ role shop: read /payroll", true),
        ("--about shop/old", "- role shop: read /payroll", true),
        ("--about shop/old", key, true),
        ("--about shop/old", "shop/ghost", false),
        ("--about shop/ghost", "shop/ghost, expires_ms", true),
        ("--about pay/api", "set-access", false),
        (
            "--identity shop/web",
            "cluster:backups: access-denied",
            true,
        ),
        ("--identity shop/web", "transfer-leadership", true),
        ("--identity shop/web --refused", "read-access", true),
        ("--identity shop/old", "read-access", false),
        ("--identity shop/old", "connect: access-denied", true),
        ("--refused", "is the last voter", true),
    ] {
        let shown = cli.text(&words(&format!("audit show audit {filter}")));
        assert_eq!(shown.contains(text), is_shown, "{text} in {shown}");
    }
}
