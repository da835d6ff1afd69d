//! The names that earlier releases used.

use crate::addresses::Addresses;

#[doc(hidden)]
impl Addresses {
    #[deprecated(note = "use `Addresses::try_new`")]
    pub fn new(host: &str, peer_port: u16, client_port: u16) -> Result<Self, String> {
        Self::try_new(host, peer_port, client_port).map_err(|error| error.to_string())
    }
}
