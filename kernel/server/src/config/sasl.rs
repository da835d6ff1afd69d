//! The section `[zookeeper.sasl]`, and its file of users.

use std::path::PathBuf;

use folkmoot_io::text::{self, TextError};
use folkmoot_zookeeper::sasl::{Sasl, Users};

use crate::error::StartError;

/// The authentication of ZooKeeper's clients with SASL and DIGEST-MD5.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZooKeeperSasl {
    /// ZooKeeper's JAAS file.
    pub users: PathBuf,
    /// The section of that file, like `zookeeper.sasl.serverconfig`.
    #[serde(default = "default_section")]
    pub section: String,
    /// The users who may do everything, like `zookeeper.superUser`.
    #[serde(default)]
    pub super_users: Vec<String>,
    /// Disconnects clients that send a request without SASL, like `sessionRequireClientSASLAuth`.
    #[serde(default)]
    pub required: bool,
}

fn default_section() -> String {
    "Server".to_owned()
}

impl ZooKeeperSasl {
    /// Reads the users.
    pub(crate) fn load(&self) -> Result<Sasl, StartError> {
        let unusable = |reason: String| StartError::SaslUsers {
            path: self.users.clone(),
            reason,
        };
        let bytes =
            folkmoot_io::input::read(&self.users).map_err(|error| unusable(error.to_string()))?;
        let text = match text::decode(&bytes) {
            // Java accepts comments in any encoding. The parser refuses such passwords.
            Err(TextError::Encoding { .. }) => String::from_utf8_lossy(&bytes).into_owned(),
            text => text.map_err(|error| unusable(error.to_string()))?,
        };
        let users = Users::from_jaas(&text, &self.section);
        let users = users.map_err(|error| unusable(error.to_string()))?;
        if let Some(name) = self.super_users.iter().find(|name| !users.contains(name)) {
            return Err(unusable(format!(
                "it has no user_{name}: add the user, or remove it from `super_users`"
            )));
        }
        Ok(Sasl {
            users,
            super_users: self.super_users.clone(),
            is_required: self.required,
        })
    }
}
