//! Simulated worlds with the real plugin host: the standard plugins run as Wasm. This is a crate of
//! its own, so that the simulator links no wasmtime.

use std::sync::{Arc, OnceLock};

use folkmoot_core::plugin::{CallResult, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView};
use folkmoot_host::{Components, Sandbox, WasmRuntime};
use folkmoot_proto::Digest;
use folkmoot_sim::standard_plugins;

/// Returns a runtime of the standard plugins, for [`folkmoot_sim::Options::guests`]. Their
/// components are built and compiled once per process.
///
/// # Panics
///
/// If they cannot be built or compiled.
#[must_use]
pub fn make_guests() -> Box<dyn PluginRuntime> {
    static COMPILED: OnceLock<Compiled> = OnceLock::new();
    let compiled = COMPILED.get_or_init(Compiled::read);
    Box::new(Wasm {
        runtime: WasmRuntime::without_clock(Arc::clone(&compiled.components)),
        digests: &compiled.digests,
    })
}

struct Compiled {
    components: Arc<Components>,
    /// For each plugin, the digest that stands for it in worlds, and the digest of its component.
    digests: Vec<(Digest, Digest)>,
}

impl Compiled {
    fn read() -> Self {
        let sandbox =
            Sandbox::new().unwrap_or_else(|error| panic!("cannot create the sandbox: {error}"));
        let components = Components::in_memory(sandbox);
        let plugins = standard_plugins();
        let directory = xtask::build_guests(|name| plugins.iter().any(|(known, _)| *known == name))
            .unwrap_or_else(|error| panic!("{error}"));
        let digests = plugins.iter().map(|(name, stands_for)| {
            let path = directory.join(format!("{name}.wasm"));
            let bytes =
                std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            let digest = Digest::sha256(&bytes);
            let prepared = components.prepare(digest, &bytes, &|| false);
            assert!(prepared.is_ok(), "{name} does not compile: {prepared:?}");
            (*stands_for, digest)
        });
        Self {
            digests: digests.collect(),
            components: Arc::new(components),
        }
    }
}

struct Wasm {
    runtime: WasmRuntime,
    digests: &'static [(Digest, Digest)],
}

impl Wasm {
    fn digest(&self, stands_for: Digest) -> Digest {
        let known = self.digests.iter().find(|(known, _)| *known == stands_for);
        known.map_or(stands_for, |(_, digest)| *digest)
    }
}

impl PluginRuntime for Wasm {
    fn is_ready(&self, digest: Digest) -> bool {
        self.runtime.is_ready(self.digest(digest))
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        let digest = self.digest(key.digest);
        let key = InstanceKey { digest, ..key };
        self.runtime.call(key, config, call, view)
    }

    fn discard(&mut self, which: Discard) {
        self.runtime.discard(which);
    }
}
