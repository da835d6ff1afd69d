//! The conformance suite.

use folkmoot_conformance::{Api, CASES, Case, Language, check, matrix, wrong};

fn check_sample(is_chosen: impl Fn(&Case) -> bool) {
    let (installed, mut cells) = (Language::installed(), matrix::sample());
    cells.retain(|cell| installed.contains(&cell.api.language()) && is_chosen(cell.case));
    let passed = check(&cells, Api::adapter, false);
    assert!(passed, "the output has the cases that failed");
}

#[test]
fn all_clients_conform() {
    check_sample(Case::is_in_first_tier);
}

mod long {
    #[test]
    fn all_clients_conform() {
        super::check_sample(|case| !case.is_in_first_tier());
    }
}

#[test]
fn the_sample_has_each_case_in_each_language_and_each_transport() {
    let cells = matrix::sample();
    for case in CASES.iter().filter(|case| !case.name.starts_with("many_")) {
        let own = cells.iter().filter(|cell| cell.case.name == case.name);
        let mut languages = Vec::from_iter(own.map(|cell| cell.api.language()));
        languages.dedup();
        assert_eq!(languages, Language::ALL, "{}", case.name);
    }
    for api in Api::ALL {
        for transport in api.transports() {
            let runs = cells
                .iter()
                .any(|it| (it.api, it.transport) == (api, transport));
            assert!(runs, "{api:?} {transport:?}");
        }
    }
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
