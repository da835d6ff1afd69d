//! The failure detectors of groups.

use folkmoot_proto::client::Operation;
use folkmoot_proto::detector::{DETECTORS, detector_path, group_of_node};
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{Digest, Zxid};

use crate::error::{ReadError, WriteError};
use crate::session::{Session, decode_kernel_node, unexpected_reply};

/// The failure detector that is configured for a group.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct DetectorInfo {
    /// The name of the group. Empty for the default detector, which serves groups without their own
    /// detector, and sessions without a group.
    pub group: String,
    /// The installed component.
    pub digest: Digest,
    /// The configuration that the detector's `configure` receives.
    pub configuration: String,
    /// The zxid of the transaction that configured the detector.
    pub chosen: Zxid,
}

impl Session {
    /// Configures the failure detector of a group, which need not exist yet. An empty group name
    /// stands for the default detector. `None` removes the configured detector.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::PolicyConfig;
    /// let component = std::fs::read("phi_accrual.wasm")?;
    /// let phi = PolicyConfig {
    ///     digest: session.install(&component, "phi-accrual").await?,
    ///     configuration: r#"{"suspect-phi": 5}"#.to_owned(),
    /// };
    /// session.set_detector("workers", Some(phi)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The component is not installed, is not a failure detector or rejects its configuration, or
    /// the group's name is not valid.
    pub async fn set_detector(
        &self,
        group: &str,
        choice: Option<PolicyConfig>,
    ) -> Result<Zxid, WriteError> {
        if let Some(choice) = &choice {
            self.check_policy(choice.clone()).await?;
        }
        let group = group.to_owned();
        let operation = Operation::SetDetector { group, choice };
        match self.request(operation).await? {
            (zxid, Outcome::DetectorSet) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Returns the configured failure detectors, ordered by group.
    ///
    /// # Errors
    ///
    /// No reply arrived.
    pub async fn detectors(&self) -> Result<Vec<DetectorInfo>, ReadError> {
        if self.exists(DETECTORS).await?.is_none() {
            return Ok(Vec::new());
        }
        let mut detectors = Vec::new();
        for name in self.children(DETECTORS).await?.names {
            let group = group_of_node(&name).to_owned();
            let node = match self.get(&detector_path(&group)).await {
                Ok(node) => node,
                // The node was deleted after its name was listed.
                Err(ReadError::Refused(crate::ReadRefusal::NoNode { .. })) => continue,
                Err(error) => return Err(error),
            };
            let choice: PolicyConfig = decode_kernel_node(&detector_path(&group), &node.data)?;
            detectors.push(DetectorInfo {
                group,
                digest: choice.digest,
                configuration: choice.configuration,
                chosen: node.stat.mzxid,
            });
        }
        detectors.sort_by(|one, other| one.group.cmp(&other.group));
        Ok(detectors)
    }
}
