//! Wrong clients, which show that each case can fail: copies of the Go client with one change each.

use folkmoot_e2e::proxy::Transport;
use serde::Deserialize;
use serde_json::json;

use crate::cases::Case;
use crate::clients::{GO_ADAPTER, Program, source};
use crate::runner::{Trial, run};

/// An entry of `wrong.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wrong {
    pub case: String,
    /// What this client does wrong.
    mistake: String,
    /// The rule that the case must report as broken.
    breaks: String,
    /// The file in `client/go`, a text that occurs once in it, and its replacement.
    file: String,
    right: String,
    wrong: String,
}

#[must_use]
pub fn all() -> Vec<Wrong> {
    #[derive(Deserialize)]
    struct File {
        client: Vec<Wrong>,
    }
    let text = std::fs::read_to_string(source("tests/conformance/wrong.toml"));
    let file: File = toml::from_str(&text.expect("wrong.toml")).expect("wrong.toml");
    file.client
}

impl Wrong {
    /// Returns the changed file. Panics if the change does not fit the Go client.
    #[must_use]
    pub fn changed(&self) -> String {
        let Self {
            file,
            right,
            mistake,
            ..
        } = self;
        let text = std::fs::read_to_string(source("client/go").join(file)).expect(file);
        assert!(
            text.matches(right).count() == 1,
            "client/go/{file} must contain {right:?} once: update \"{mistake}\" in wrong.toml"
        );
        text.replace(right, &self.wrong)
    }

    fn build(&self) -> Program {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let [changed, overlay] =
            ["changed.go", "overlay.json"].map(|name| folder.path().join(name));
        std::fs::write(&changed, self.changed()).expect("a temporary file");
        let original = source("client/go").join(&self.file).display().to_string();
        let replace = json!({"Replace": {original: changed}});
        std::fs::write(&overlay, replace.to_string()).expect("a temporary file");
        Program::go(GO_ADAPTER, Some(&overlay))
    }
}

/// Runs the cases with their wrong clients, and prints the results.
/// Returns whether each has failed for the expected reason.
#[must_use]
pub fn check(cases: &[&Case]) -> bool {
    let mut clients = all();
    let case_of = |client: &Wrong| cases.iter().find(|case| case.name == client.case);
    clients.retain(|client| case_of(client).is_some());
    println!("building {} wrong clients", clients.len());
    let adapters: Vec<_> = clients.iter().map(Wrong::build).collect();
    let trials = clients.iter().zip(&adapters).map(|(client, adapter)| {
        let case = case_of(client);
        Trial {
            case: case.expect(&client.case),
            adapter,
            transport: Transport::Direct,
        }
    });
    let mut are_caught = true;
    for (client, outcome) in clients.iter().zip(run(&trials.collect::<Vec<_>>())) {
        let Wrong {
            case,
            mistake,
            breaks,
            ..
        } = client;
        match outcome.fault {
            Some(fault) if fault.rule == *breaks => {
                println!("caught  {case}: a client that {mistake} broke \"{breaks}\"");
            }
            fault => {
                let result = fault.map_or("passed".to_owned(), |fault| fault.to_string());
                println!(
                    "MISSED  {case}: a client that {mistake} {result}\n{}",
                    outcome.transcript
                );
                are_caught = false;
            }
        }
    }
    are_caught
}
