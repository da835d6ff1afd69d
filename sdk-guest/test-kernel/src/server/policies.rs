//! A server whose questions to policies are answered by the caller.

use std::collections::VecDeque;

use folkmoot_core::plugin::{CallResult, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld};
use folkmoot_proto::Digest;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_sdk::policy::PolicyDescription;
use folkmoot_sdk::table::Table;

use super::{Client, PluginHost, SERVER, Server};
use crate::tables::{from_sdk, to_sdk};

impl Server {
    /// Starts a server without recipes, which keeps its questions to policies for
    /// [`Server::take_question`].
    ///
    /// # Panics
    ///
    /// If the limits are invalid.
    #[must_use]
    pub fn for_policies(limits: Limits) -> Self {
        let mut server = Self::with_limits(Box::new(Descriptions), limits);
        server.questions = Some(VecDeque::new());
        server
    }

    /// Installs a component that stands for the caller's policy, on a server from
    /// [`Server::for_policies`].
    #[track_caller]
    pub fn install_policy(&mut self, client: &mut Client, world: PolicyWorld) -> PolicyConfig {
        let description = format!(r#"{{"world":"{}","name":"caller"}}"#, world.name());
        self.install_description(client, &description)
    }

    /// Does the same for a rebalancer that needs optional columns, such as loads.
    #[track_caller]
    pub fn install_rebalancer(
        &mut self,
        client: &mut Client,
        description: &PolicyDescription,
    ) -> PolicyConfig {
        let world = format!(r#"{{"world":"{}","#, PolicyWorld::Rebalancer.name());
        self.install_description(client, &description.to_json().replacen('{', &world, 1))
    }

    #[track_caller]
    fn install_description(&mut self, client: &mut Client, description: &str) -> PolicyConfig {
        let installed = self.install(client, description.as_bytes());
        assert!(installed.is_ok(), "the policy is refused: {installed:?}");
        PolicyConfig {
            digest: Digest::sha256(description.as_bytes()),
            configuration: String::new(),
        }
    }

    /// Takes the oldest question to a policy: its id, and its tables.
    pub fn take_question(&mut self) -> Option<(PolicyCallId, Vec<Table>)> {
        let (id, call) = self.questions.as_mut()?.pop_front()?;
        Some((id, call.tables.into_iter().flatten().map(to_sdk).collect()))
    }

    /// Answers a question to a policy.
    pub fn answer(&mut self, id: PolicyCallId, tables: Vec<Table>) {
        let tables = tables.into_iter().map(from_sdk).collect();
        self.testbed.answer(SERVER, id, Ok(tables));
        self.run();
    }
}

/// The host of components that consist only of their description.
struct Descriptions;

impl PluginHost for Descriptions {
    fn examine(&mut self, _digest: Digest, bytes: &[u8]) -> Result<String, String> {
        String::from_utf8(bytes.to_vec()).map_err(|error| error.to_string())
    }

    fn compile(&mut self, _digest: Digest, _bytes: &[u8]) {}

    fn ask_policy(&mut self, _call: PolicyCall) -> PolicyAnswer {
        Err(PolicyFailure::NotReady)
    }
}

impl PluginRuntime for Descriptions {
    fn is_ready(&self, _digest: Digest) -> bool {
        true
    }

    fn call(
        &mut self,
        _key: InstanceKey,
        _config: &[u8],
        call: GuestCall,
        _view: TxnView,
    ) -> (TxnView, CallResult) {
        panic!("there are no recipes in this server, but one is called: {call:?}")
    }

    fn discard(&mut self, _which: Discard) {}
}
