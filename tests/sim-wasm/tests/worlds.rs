//! Simulated worlds with plugins as Wasm.

#![cfg(test)]

use folkmoot_sim::{Event, Layers, Options, Seen, run_seed};
use folkmoot_sim_wasm::make_guests;

const NATIVE: Options = Options {
    seconds: 60,
    layers: Layers::Whole,
    verbose: false,
    guests: None,
};

/// Each call is compared with the native code. Equal trace hashes also show that the host keeps and
/// discards instances as the rules require.
fn compare_worlds(seeds: u64) -> Seen {
    let mut seen = Seen::default();
    for seed in 0..seeds {
        let native = run_seed(seed, &NATIVE);
        let guests = Some(make_guests as folkmoot_sim::MakeGuests);
        let wasm = run_seed(seed, &Options { guests, ..NATIVE });
        assert_eq!(wasm.violation, None, "seed {seed}");
        assert_eq!(wasm.trace_hash, native.trace_hash, "seed {seed}");
        seen.add(&wasm.seen);
    }
    seen
}

#[test]
fn plugins_as_wasm_make_the_same_world() {
    assert!(compare_worlds(1).of(Event::LockAcquired) > 0);
}

mod long {
    use super::{Event, compare_worlds};

    #[test]
    fn plugins_as_wasm_make_the_same_worlds() {
        let seen = compare_worlds(12);
        for event in [
            Event::InstanceDropped,
            Event::PluginFault,
            Event::OverlayDropped,
            Event::SessionExpired,
        ] {
            assert!(
                seen.of(event) > 0,
                "none of these worlds has any {}:\n{seen}",
                event.name()
            );
        }
    }
}
