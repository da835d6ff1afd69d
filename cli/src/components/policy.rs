//! Calls the component of a policy without a cluster.

use std::path::Path;
use std::sync::Arc;

use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyWorld, Table};
use folkmoot_host::{Components, Policies, PolicyLimits, Sandbox};
use folkmoot_proto::Digest;

use crate::failure::{Code, Failure};

/// A component that is called as a server does.
pub(crate) struct Policy {
    world: PolicyWorld,
    digest: Digest,
    configuration: Vec<u8>,
    needs: Vec<String>,
    policies: Policies,
}

impl Policy {
    pub(crate) fn new(world: PolicyWorld, component: &[u8], components: &Arc<Components>) -> Self {
        let components = Arc::clone(components);
        let digest = Digest::sha256(component);
        // A component that cannot be examined fails at its first call.
        let manifest = components.examine(digest, component, usize::MAX, &|| false);
        Self {
            world,
            digest,
            needs: manifest.map(|it| it.needs).unwrap_or_default(),
            configuration: Vec::new(),
            policies: Policies::new(components, PolicyLimits::default(), Arc::default()),
        }
    }

    /// Compiles the component of a file, and checks that it accepts the configuration.
    pub(crate) fn load(
        world: PolicyWorld,
        file: &Path,
        configuration: &str,
    ) -> Result<Self, Failure> {
        let sandbox = Sandbox::new().map_err(|error| Code::Sandbox.because(error))?;
        let components = Arc::new(Components::in_memory(sandbox));
        let refused = |reason: String| {
            let text = format!("{}: {reason}", file.display());
            Code::ComponentRefused.because(text)
        };
        let bytes = super::read(file)?;
        components
            .examine(Digest::sha256(&bytes), &bytes, usize::MAX, &|| false)
            .map_err(|error| refused(error.to_string()))?;
        let mut policy = Self::new(world, &bytes, &components);
        policy.configure(configuration).map_err(refused)?;
        Ok(policy)
    }

    /// Calls the policy. Without tables, it is only configured.
    pub(crate) fn ask(&mut self, tables: Option<Vec<Table>>) -> PolicyAnswer {
        let mut call = PolicyCall {
            world: self.world,
            digest: self.digest,
            configuration: self.configuration.clone(),
            tables,
            for_operator: true,
            delays_others: false,
            team: None,
        };
        call.add_needed(|column| self.needs.iter().any(|it| it == column));
        self.policies.ask(call)
    }

    pub(crate) fn configure(&mut self, configuration: &str) -> Result<(), String> {
        configuration.as_bytes().clone_into(&mut self.configuration);
        let configured = self.ask(None);
        configured.map(|_| ()).map_err(|error| error.to_string())
    }
}
