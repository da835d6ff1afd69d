//! The configuration of a group, and the calls that need feature level 2.

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::group::{GroupConfig, group_path};
use folkmoot_proto::group_call::{ConfigureGroup, CordonMember, RemoveGroup};
use folkmoot_proto::released::{ReadRefusal, Refusal};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{ErrorKind, Zxid};
use serde::de::DeserializeOwned;

use super::group::Group;
use crate::error::{ReadError, WriteError};
use crate::plugins::replacement::lacks_operation;
use crate::session::unexpected_reply;

impl Group {
    /// Returns the configuration of the group, or `None` if the group does not exist.
    ///
    /// # Errors
    ///
    /// See [`Session::get`](crate::Session::get).
    pub async fn config(&self) -> Result<Option<GroupConfig>, ReadError> {
        match self.session().get(&group_path(self.name())).await {
            Ok(node) => Ok(Some(GroupConfig::from_node(&node.data))),
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the configuration. It also applies to members that have already gone. The group is
    /// created if it does not exist.
    ///
    /// # Errors
    ///
    /// A value exceeds its limit, or a server has an earlier release (a rejection `upgrade-needed`).
    pub async fn configure(&self, config: GroupConfig) -> Result<Zxid, WriteError> {
        let group = self.name().to_owned();
        let call = KernelOperation::ConfigureGroup(ConfigureGroup { group, config });
        let (zxid, _) = self.call::<GroupConfig>(call).await?;
        Ok(zxid)
    }

    /// Lets a member keep its partitions and get no new ones (`true`), or ends that (`false`). This survives
    /// the member's restarts.
    ///
    /// # Errors
    ///
    /// The group has no such member, or a server has an earlier release (a rejection `upgrade-needed`).
    pub async fn cordon(&self, id: &str, cordoned: bool) -> Result<Zxid, WriteError> {
        let (group, member) = (self.name().to_owned(), id.to_owned());
        let call = KernelOperation::CordonMember(CordonMember {
            group,
            member,
            cordoned,
        });
        let (zxid, _) = self.call::<bool>(call).await?;
        Ok(zxid)
    }

    /// Removes the group, with its gone members, its partition map, its configuration and its choice of a
    /// failure detector. The next member to join recreates the group, and incarnations keep increasing.
    ///
    /// # Errors
    ///
    /// The group does not exist (`no-node`), a member is alive (`member-in-use`), a process that was taken
    /// over may still rely on its lease (`bad-member`), or a server has an earlier release.
    pub async fn remove(&self) -> Result<Zxid, WriteError> {
        loop {
            let group = self.name().to_owned();
            let call = KernelOperation::RemoveGroup(RemoveGroup { group });
            if let (zxid, true) = self.call::<bool>(call).await? {
                return Ok(zxid);
            }
        }
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        call: KernelOperation,
    ) -> Result<(Zxid, T), WriteError> {
        let (zxid, outcome) = match self.session().request(call.into()).await {
            // A leader of an earlier release has no operations of its own, or lacks this one.
            Err(WriteError::Refused(refusal)) if lacks_operation(&refusal) => {
                return Err(WriteError::Refused(Refusal::Rejected {
                    code: ErrorKind::UpgradeNeeded.code().to_owned(),
                    message: "the leader has an earlier release: upgrade all servers".to_owned(),
                    details: Vec::new(),
                }));
            }
            result => result?,
        };
        let reply = match &outcome {
            Outcome::Invoked(reply) => serde_json::from_slice(reply).ok(),
            _ => None,
        };
        Ok((zxid, reply.ok_or_else(|| unexpected_reply(&outcome))?))
    }
}
