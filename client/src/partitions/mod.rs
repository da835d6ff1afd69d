//! Partition maps, for operators, owners and routers.

pub(crate) mod map_watch;
pub(crate) mod owner;
pub(crate) mod partition_map;
pub(crate) mod router;
