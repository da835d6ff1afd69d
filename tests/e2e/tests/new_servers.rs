//! New servers get files with which they can work, or are refused before anything changes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use folkmoot_e2e::{Address, Cli, Cluster};

#[test]
fn init_fills_a_directory_without_replacing_it() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let inode = || fs::metadata(home.path()).expect("a directory").ino();
    let before = inode();
    fs::create_dir(home.path().join("lost+found")).expect("a directory");
    Cli::at_home(home.path()).run_ok(&["init", "--servers", "1=a.test:1/2", "--out", "."]);
    let config = fs::read_to_string(home.path().join("server-1/server.toml")).expect("a file");
    assert!(config.contains("listen = \"[::]:1\""), "{config}");
    assert_eq!(inode(), before);
}

#[test]
fn a_server_that_cannot_work_is_not_added() {
    let (cluster, other) = (Cluster::start(1), Cluster::init(1));
    let cli = cluster.cli();
    let context = || fs::read(cluster.folder().join("context.toml")).expect("a file");
    let before = context();
    let foreign = other.folder().to_string_lossy().into_owned();
    for (arguments, cause) in [
        (
            &["127.0.0.1:1/2", "--authority", &foreign][..],
            "does not trust",
        ),
        (
            &["127.0.0.1:1/2", "--segment-bytes", "1kB"],
            "size of a segment",
        ),
        (&["[::1]:1/2"], "cannot reach each other"),
        (&["127.0.0.1:1/1"], "given twice"),
    ] {
        let refused = cli.run(&[&["cluster", "add"], arguments].concat());
        assert!(
            refused.code == Some(2) && refused.stderr.contains(cause),
            "{refused}"
        );
    }
    assert_eq!(context(), before);
    assert_eq!(cli.ask(&["cluster", "add", "127.0.0.1:1/2"])["server"], 2);
    let moved = cli.run(&["cluster", "move", "2", "[::1]:1/2"]);
    moved.failed(2, "configuration", "cannot reach each other");
}

/// The directory of the new authority has the bootstrap file of another cluster, and the other
/// servers still have certificates of the former authority.
#[test]
fn a_server_is_replaced_while_the_authority_changes() {
    let (cluster, new) = (Cluster::init(3), Cluster::init(1));
    let read =
        |cluster: &Cluster| fs::read_to_string(cluster.folder().join("ca.pem")).expect("a file");
    let both = read(&cluster) + &read(&new);
    let folders = (1..=3).map(|id| cluster.server_folder(id));
    for folder in folders.chain([cluster.folder()]) {
        fs::write(folder.join("ca.pem"), &both).expect("a writable file");
    }
    fs::remove_file(cluster.folder().join("bootstrap.json")).expect("a file");
    let mut cluster = cluster.start_all();
    cluster.cli().run_ok(&["cluster", "upgrade-check"]);
    cluster.kill(3);

    let authority = new.folder().to_string_lossy().into_owned();
    let replace = ["cluster", "replace", "3", "--authority", &authority];
    let id = cluster.join_server(&replace, Address::free());
    cluster.start_server(id);
    cluster.wait_for_voters(&[1, 2, 4]);
    let context = fs::read_to_string(cluster.folder().join("context.toml")).expect("a file");
    let is_listed = |id| context.contains(&format!("{:?}", cluster.endpoint(id)));
    assert_eq!([1, 2, 3, 4].map(is_listed), [true, true, false, true]);
}

#[test]
fn a_repeated_replacement_names_the_server_that_has_no_token() {
    let cluster = Cluster::start(3);
    cluster.wait_for_agreement();
    let (cli, address) = (cluster.cli(), folkmoot_e2e::Address::free().to_string());
    let replace = |token| cli.run(&["cluster", "replace", "3", &address, "--out", token]);
    let _ = replace("lost.join").succeeded();
    let refused = replace("second.join").to_string();
    assert!(refused.contains("`folkmoot cluster remove 4`"), "{refused}");
    cli.run_ok(&["cluster", "remove", "4"]);
    let _ = replace("third.join").succeeded();
}
