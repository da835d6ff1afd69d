//! Calls the component of a policy without a cluster.

use std::sync::Arc;

use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyWorld, Table};
use folkmoot_host::{Components, Policies, PolicyLimits};
use folkmoot_proto::Digest;

/// A component that is called as a server does.
pub(crate) struct Policy {
    world: PolicyWorld,
    digest: Digest,
    configuration: Vec<u8>,
    policies: Policies,
}

impl Policy {
    pub(crate) fn new(world: PolicyWorld, component: &[u8], components: &Arc<Components>) -> Self {
        let components = Arc::clone(components);
        Self {
            world,
            digest: Digest::sha256(component),
            configuration: Vec::new(),
            policies: Policies::new(components, PolicyLimits::default(), Arc::default()),
        }
    }

    /// Calls the policy. Without tables, it is only configured.
    pub(crate) fn ask(&mut self, tables: Option<Vec<Table>>) -> PolicyAnswer {
        self.policies.ask(PolicyCall {
            world: self.world,
            digest: self.digest,
            configuration: self.configuration.clone(),
            tables,
            for_operator: true,
        })
    }

    pub(crate) fn configure(&mut self, configuration: &str) -> Result<(), String> {
        configuration.as_bytes().clone_into(&mut self.configuration);
        let configured = self.ask(None);
        configured.map(|_| ()).map_err(|error| error.to_string())
    }
}
