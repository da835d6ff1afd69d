//! The primitives with which teams share a server (rule R55).

mod pool;

pub use self::pool::{Pool, share};
