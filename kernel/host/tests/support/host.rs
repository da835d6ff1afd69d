//! The plugin host, for the kernel in memory.

use std::sync::Arc;

use folkmoot_core::plugin::{
    CallResult, ConfigurationCheck, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView,
};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall};
use folkmoot_host::{CallLimits, Components, Policies, PolicyLimits, WasmRuntime};
use folkmoot_proto::Digest;
use folkmoot_test_kernel::{Mount, PluginHost, Server};

use super::{component, components};

/// The configurations with which the hostile policy loops, and their short time limit in milliseconds.
const ENDLESS: [&[u8]; 2] = [b"spin", b"configured-forever"];
const ENDLESS_MILLIS: u64 = 250;

/// Starts a server that runs plugins in WebAssembly. Calls of recipes have no time limit, so that a
/// busy machine fails no test.
pub(crate) fn server() -> Server {
    Server::start(Box::new(Wasm::new()))
}

/// Mounts a guest of this repository on such a server, with an empty configuration.
pub(crate) fn mount(name: &str) -> Mount {
    mount_bytes(&component(name))
}

pub(crate) fn mount_bytes(component: &[u8]) -> Mount {
    Mount::in_host(Box::new(Wasm::new()), component, b"")
}

/// Mounts a guest whose calls have the time limit of a server's release build.
pub(crate) fn mount_with_clock(name: &str) -> Mount {
    let mut host = Wasm::new();
    let limits = CallLimits {
        millis: 10,
        ..CallLimits::default()
    };
    host.runtime = WasmRuntime::new(Arc::clone(&host.components), limits);
    Mount::in_host(Box::new(host), &component(name), b"")
}

struct Wasm {
    components: Arc<Components>,
    runtime: WasmRuntime,
    policies: Policies,
    endless: Policies,
}

impl Wasm {
    fn new() -> Self {
        let components = &components();
        let limits = PolicyLimits {
            millis: ENDLESS_MILLIS,
            ..PolicyLimits::default()
        };
        Self {
            components: Arc::clone(components),
            runtime: WasmRuntime::without_clock(Arc::clone(components)),
            policies: Policies::new(
                Arc::clone(components),
                PolicyLimits::default(),
                Arc::default(),
            ),
            endless: Policies::new(Arc::clone(components), limits, Arc::default()),
        }
    }
}

impl PluginHost for Wasm {
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String> {
        let examined = self
            .components
            .examine(digest, bytes, bytes.len(), &|| false);
        examined
            .map(|manifest| manifest.json)
            .map_err(|error| error.to_string())
    }

    fn compile(&mut self, digest: Digest, bytes: &[u8]) {
        let compiled = self.components.prepare(digest, bytes, &|| false);
        compiled.expect("it compiles");
    }

    fn ask_policy(&mut self, call: PolicyCall) -> PolicyAnswer {
        match ENDLESS.contains(&call.configuration.as_slice()) {
            true => self.endless.ask(call),
            false => self.policies.ask(call),
        }
    }
}

impl PluginRuntime for Wasm {
    fn is_ready(&self, digest: Digest) -> bool {
        self.runtime.is_ready(digest)
    }

    fn check_configuration(
        &self,
        digest: Digest,
        description: &str,
        config: &[u8],
    ) -> ConfigurationCheck {
        self.runtime
            .check_configuration(digest, description, config)
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        self.runtime.call(key, config, call, view)
    }

    fn discard(&mut self, which: Discard) {
        self.runtime.discard(which);
    }
}
