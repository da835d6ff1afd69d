//! The conformance suite.

use folkmoot_conformance::{CASES, Language, check, wrong};

#[test]
fn all_clients_conform() {
    let cases: Vec<_> = CASES.iter().collect();
    let passed = check(&Language::installed(), &cases, false);
    assert!(passed, "the output has the cases that failed");
}

/// `cargo xtask conformance --wrong` builds and runs them.
#[test]
fn each_case_has_a_wrong_client_that_fits_the_source() {
    let clients = wrong::all();
    for client in &clients {
        assert_ne!(client.changed(), "");
        assert!(
            CASES.iter().any(|case| case.name == client.case),
            "{client:?}"
        );
    }
    for case in CASES {
        let has_one = clients.iter().any(|client| client.case == case.name);
        assert!(
            has_one,
            "add a client that fails {} to wrong.toml",
            case.name
        );
    }
}
