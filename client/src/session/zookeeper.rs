//! Writes as ZooKeeper's clients make them, for copies of ZooKeeper's nodes.

use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::zookeeper::{Identity, SUPER, Write, WriteOperation, Written};

use crate::WriteError;
use crate::session::{Session, unexpected_reply};

impl Session {
    /// Executes these operations in one transaction. Access control lists do not apply.
    ///
    /// # Errors
    ///
    /// An operation was refused, and none took effect; or no reply arrived.
    #[doc(hidden)]
    pub async fn write_as_zookeeper(
        &self,
        operations: Vec<WriteOperation>,
    ) -> Result<Vec<Written>, WriteError> {
        let write = Write {
            identities: vec![Identity::new(SUPER, "")].into(),
            operations,
        };
        match self.request(Operation::ZooKeeper(Box::new(write))).await? {
            (_, Outcome::Written(results)) => Ok(results),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }
}
