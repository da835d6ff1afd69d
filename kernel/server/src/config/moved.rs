//! The table `[moved]`.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU64};

use folkmoot_proto::ServerId;
use folkmoot_proto::servers::ServerRecord;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The peer addresses of servers, in place of those in the log. Servers that have all moved need
/// them to elect the leader that can record their new addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moved(BTreeMap<ServerId, String>);

impl Moved {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the address at which the other servers reach a server.
    #[must_use]
    pub fn address(&self, server: &ServerRecord) -> String {
        let moved = self.0.get(&server.id);
        moved.unwrap_or(&server.peer_address).clone()
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = ServerId> {
        self.0.keys().copied()
    }
}

impl Serialize for Moved {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(id, address)| (id.to_string(), address)))
    }
}

impl<'de> Deserialize<'de> for Moved {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut moved = BTreeMap::new();
        for (key, address) in BTreeMap::<String, String>::deserialize(from)? {
            let (host, port) = address.rsplit_once(':').unwrap_or_default();
            let is_host = !host.is_empty() && !host.contains(['/', ' ']);
            let (Ok(id), Ok(_), true) = (
                key.parse::<NonZeroU64>(),
                port.parse::<NonZeroU16>(),
                is_host,
            ) else {
                return Err(D::Error::custom(format!(
                    "[moved] has {key} = {address:?}: give a server's id and its peer address, \
                     such as 1 = \"10.1.0.1:7101\""
                )));
            };
            moved.insert(ServerId(id.get()), address);
        }
        Ok(Self(moved))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_with_peer_addresses_are_accepted() {
        let moved: Moved = toml::from_str("1 = 'a:1'\n7 = '[::1]:2'").unwrap();
        assert!(moved.servers().eq([1, 7].map(ServerId)));
        for line in [
            "0 = 'a:1'",
            "a = 'a:1'",
            "1 = 'a'",
            "1 = ':1'",
            "1 = 'a:0'",
            "1 = 'a:1/2'",
            "1 = 'udp://a:1'",
        ] {
            let error = toml::from_str::<Moved>(line).unwrap_err();
            assert!(error.message().contains("its peer address"), "{error}");
        }
    }
}
