//! The Go client, whose own tests are in `client/go`.

use std::path::Path;
use std::process::Command;

use folkmoot_client::key_hash;
use folkmoot_e2e::{PATIENCE, Process, program};
use folkmoot_test_needs::{Need, available};

const MODULE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../client/go");

#[test]
fn the_tests_of_the_go_client_pass() {
    if !available(Need::Go) {
        return;
    }
    let mut go = Command::new("go");
    go.args(["test", "-count=1", "-vet=off", "-timeout=14m", "./..."]);
    go.current_dir(MODULE).envs([
        ("GOFLAGS", "-buildvcs=false"),
        ("GOPROXY", "off"),
        ("GOTOOLCHAIN", "local"),
    ]);
    go.env("FOLKMOOT_PROGRAM", program("folkmoot"));
    // The first run compiles Go's standard library.
    let ran = Process::start(&mut go)
        .end_within(15 * PATIENCE)
        .succeeded();
    assert!(ran.stdout.starts_with("ok "), "{}", ran.stdout);
}

/// The Go client has its own implementation of the hash, and checks the same vectors.
#[test]
fn the_hashes_of_keys_are_those_that_go_expects() {
    let file = Path::new(MODULE).join("testdata/key_hashes.txt");
    let vectors = std::fs::read_to_string(file).unwrap();
    let vectors = Vec::from_iter(vectors.lines().filter(|line| !line.starts_with('#')));
    assert!(vectors.len() > 30);
    for line in vectors {
        let length: u64 = line.split_once(' ').unwrap().0.parse().unwrap();
        let key = Vec::from_iter((0..length).map(|i| ((i * i + 7 * i + 3) % 251) as u8));
        assert_eq!(line, format!("{length} {:016x}", key_hash(&key)));
    }
}
