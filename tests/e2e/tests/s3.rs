//! Backups in an object store on loopback, behind a network with faults.

use std::fs;

use folkmoot_e2e::proxy::{Action, Proxy};
use folkmoot_e2e::{Cli, Cluster, Process, wait_until};
use tempfile::TempDir;

use crate::support::wait_for_archive;

const REGULAR: &str = "s3://backups/regular";
const SINGLE: &str = "s3://backups/today.backup";

/// A cluster of one server, and the store for its backups.
struct Setting {
    cluster: Cluster,
    cli: Cli,
    proxy: Proxy,
    store: TempDir,
}

impl Setting {
    fn new() -> Self {
        let store = tempfile::tempdir().expect("a temporary directory");
        let (variables, address) = folkmoot_test_s3::serve(store.path());
        let proxy = Proxy::refusing_udp(&address.to_string());
        let cluster = Cluster::init(1);
        let set = |cli: Cli, (name, value)| cli.with(name, value);
        let cli = variables.into_iter().fold(cluster.cli(), set);
        let cli = cli.with("AWS_ENDPOINT", format!("http://{}", proxy.endpoints()));
        Self {
            cluster,
            cli,
            proxy,
            store,
        }
    }

    fn keep_backups(self) -> Self {
        self.cluster.configure(1, |config| {
            let backups = toml::toml! {
                directory = REGULAR
                log_every_ms = 1
            };
            config.insert("backups".to_owned(), backups.into());
        });
        self
    }

    fn start(&self) -> Process {
        let config = self.cluster.config(1).display().to_string();
        let server = self.cli.start(&["server", "--config", &config]);
        self.cluster.leader();
        server
    }

    /// Creates a node with a value of this size, and returns the zxid of its write.
    fn write(&self, path: &str, bytes: usize) -> u64 {
        let file = self.cluster.folder().join("value");
        fs::write(&file, vec![b'x'; bytes]).expect("a file");
        self.cli.run_ok(&["create", path]);
        let set = ["set", path, "--file", &file.to_string_lossy()];
        self.cli.ask(&set)["zxid"].as_u64().expect("a zxid")
    }
}

/// Object stores contain backups and the log between them, like directories.
#[test]
fn the_log_is_uploaded_less_than_three_times_and_restored() {
    const BYTES: usize = 200_000;
    let setting = Setting::new().keep_backups();
    let _server = setting.start();
    // Only the log contains what follows. It is large enough for a merge.
    wait_for_archive(&setting.cli, REGULAR, 0);
    let write = |number| setting.write(&format!("/n-{number}"), BYTES);
    let zxids: Vec<_> = (0..25).map(write).collect();
    wait_for_archive(&setting.cli, REGULAR, zxids[24]);
    let uploaded = || setting.proxy.uploaded();
    let merged = || (uploaded() > 25 * BYTES + (4 << 20)).then_some(());
    wait_until("a merge", merged, || uploaded().to_string());
    assert!(uploaded() < 3 * 25 * BYTES, "{}", uploaded());

    let target = zxids[2].to_string();
    let restore = ["restore", REGULAR, "--to-zxid", &target];
    let new = ["--servers", "1=127.0.0.1:1/2", "--out", "restored"];
    let restored = setting.cli.ask(&[restore, new].concat());
    assert_eq!(restored["restored_zxid"], zxids[2]);
}

/// Answers each PUT with 403, as after a change of the permissions.
fn refuse_writes(bytes: &[u8]) -> Action {
    match bytes.starts_with(b"PUT ") {
        true => Action::Answer(
            b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 40\r\n\r\n\
              <Error><Code>AccessDenied</Code></Error>",
        ),
        false => Action::Pass(bytes.len()),
    }
}

#[test]
fn a_store_that_refuses_writes_does_not_stop_the_server() {
    let setting = Setting::new().keep_backups();
    setting.proxy.intercept(refuse_writes);
    let server = setting.start();
    let warning = server.note("the failure", |line| {
        line.contains("could not write a backup")
    });
    assert!(warning.contains("AccessDenied"), "{warning}");
    let zxid = setting.write("/alive", 1);
    setting.proxy.intercept(|bytes| Action::Pass(bytes.len()));
    wait_for_archive(&setting.cli, REGULAR, zxid);
}

#[test]
fn a_backup_in_several_parts_is_read_although_its_download_breaks_often() {
    let setting = Setting::new();
    let _server = setting.start();
    for number in 0..9 {
        setting.write(&format!("/n-{number}"), 1_000_000);
    }
    let created = setting.cli.ask(&["backup", "create", SINGLE]);
    setting.proxy.close_after(600_000);
    let verified = setting.cli.ask(&["backup", "verify", SINGLE]);
    assert_eq!(verified["state_hash"], created["state_hash"]);
}

#[test]
fn a_single_backup_can_have_any_name() {
    let setting = Setting::new();
    let _server = setting.start();
    let created = setting.cli.ask(&["backup", "create", "s3://backups/x~1"]);
    let verified = setting.cli.ask(&["backup", "verify", "s3://backups/x~1"]);
    assert_eq!(verified["state_hash"], created["state_hash"]);
}

#[test]
fn only_an_encrypted_endpoint_needs_root_certificates() {
    let setting = Setting::new();
    let _server = setting.start();
    let none = setting.store.path().join("no-roots");
    fs::create_dir(&none).expect("a directory");
    fs::write(none.join("roots.pem"), "").expect("a file");
    let cli = setting.cli.clone().with("SSL_CERT_DIR", &none);
    let cli = cli.with("SSL_CERT_FILE", none.join("roots.pem"));
    cli.run_ok(&["backup", "create", SINGLE]);
    let encrypted = cli.clone().with("AWS_ENDPOINT", "https://127.0.0.1:1");
    let refused = encrypted.run(&["backup", "verify", SINGLE]);
    refused.failed(1, "backup-failed", "certificates");
    let refused = cli.run(&["backup", "create", "memory:///today.backup"]);
    refused.failed(1, "backup-failed", "cannot be stored");
}
