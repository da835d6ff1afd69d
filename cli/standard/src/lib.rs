//! The standard plugins as components, which the program `folkmoot` contains.
//!
//! Cargo starts a unit of work sooner the more others wait for it. As a step of the program's own
//! build script, the plugins would be compiled last, while nothing else can run beside them.

/// The name, the version and the component of each standard plugin.
pub static COMPONENTS: &[(&str, &str, &[u8])] =
    include!(concat!(env!("OUT_DIR"), "/components.rs"));
