//! Creates or configures a map in one transaction (rule R68).

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::partition::{
    DeclareMap, EnsureMap, Ensured, Layout, MapData, MapSettings, PolicyConfig,
};
use folkmoot_proto::{Digest, Zxid};
use serde_json::Value;

use super::PartitionMap;
use crate::error::{ReadError, WriteError};
use crate::session::unexpected_reply;
use crate::{PluginInfo, Refusal};

/// The map that a service needs. In JSON, the keys of the settings stand beside the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MapSpec {
    /// The number of ranges of a new map. Without this and `names`, the map must exist.
    pub ranges: Option<u32>,
    /// The partitions of a new map, instead of ranges.
    pub names: Option<Vec<String>>,
    /// An installed rebalancer, as `NAME`, `NAME@VERSION` or its digest, or `none`. A name alone
    /// keeps the version that the map has, and otherwise stands for the highest one.
    pub policy: Option<String>,
    /// The policy's configuration; a string is passed without quotes. By default, a version of the
    /// present policy keeps the present one.
    pub policy_config: Option<Value>,
    /// Whether the members hold the only copies of the data. A change of this selects the defaults of
    /// `on_loss`, the offline delay and the prepare timeout.
    pub holds_data: Option<bool>,
    /// The number of ready replicas, including the owner's, that a write needs. By default it is 2, or 1
    /// in a map with one replica.
    pub min_replicas: Option<u32>,
    /// The other settings.
    #[serde(flatten)]
    pub settings: MapSettings,
}

impl MapSpec {
    /// Describes a map that begins with this number of ranges.
    #[must_use]
    pub fn ranges(count: u32) -> Self {
        Self {
            ranges: Some(count),
            ..Self::default()
        }
    }

    /// Describes a map that begins with these partitions.
    #[must_use]
    pub fn names(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            names: Some(names.into_iter().map(Into::into).collect()),
            ..Self::default()
        }
    }

    /// Returns the policy that follows the `present` one.
    fn policy_after(
        &self,
        present: &PolicyConfig,
        plugins: &[PluginInfo],
    ) -> Result<PolicyConfig, Refusal> {
        let none = PolicyConfig::kernel().digest;
        let digest = match self.policy.as_deref() {
            None => present.digest,
            Some("none") => none,
            Some(wanted) => find(plugins, wanted, present.digest)?,
        };
        let names = |digest: Digest| plugins.iter().filter(move |it| it.digest == digest);
        let is_related = digest == present.digest
            || names(digest).any(|new| names(present.digest).any(|old| old.name == new.name));
        let kept = if is_related {
            present.configuration.as_str()
        } else {
            ""
        };
        let configuration = match &self.policy_config {
            Some(_) if digest == none => return Err(bad("policy_config needs a policy: name one")),
            Some(Value::String(text)) => text.clone(),
            // Another spelling would count as a new policy, and replace the one for a rollback.
            Some(given) if serde_json::from_str::<Value>(kept).ok().as_ref() != Some(given) => {
                given.to_string()
            }
            _ => kept.to_owned(),
        };
        Ok(PolicyConfig {
            digest,
            configuration,
        })
    }
}

fn find(plugins: &[PluginInfo], wanted: &str, present: Digest) -> Result<Digest, Refusal> {
    let matching = plugins.iter().filter_map(|it| {
        let version = it.version().unwrap_or_default();
        let label = format!("{}@{version}", it.name);
        let matches = it.name == wanted
            || label == wanted
            || wanted
                .parse::<Digest>()
                .is_ok_and(|digest| digest == it.digest);
        let numbers = Vec::from_iter(version.split('.').map(|part| part.parse::<u64>().ok()));
        matches.then_some(((it.digest == present, numbers), it.digest))
    });
    // Of equal ones, this is the last, and so the latest installation.
    let best = matching.max_by(|one, other| one.0.cmp(&other.0));
    best.map(|it| it.1)
        .ok_or_else(|| Refusal::UnknownComponent {
            digest: wanted.to_owned(),
        })
}

fn bad(reason: &str) -> Refusal {
    Refusal::BadMap {
        reason: reason.to_owned(),
    }
}

impl PartitionMap {
    /// Creates the map, or changes the settings that `spec` names, in one transaction. Returns whether
    /// anything has changed. An existing map keeps its partitions, so each replica of a service can call
    /// this at each start.
    ///
    /// # Errors
    ///
    /// - [`Refusal::BadMap`]: a setting is invalid, or the map has the other kind of partitions.
    /// - [`Refusal::UnknownComponent`]: the policy is not installed. For a standard one, run
    ///   `folkmoot plugin install --standard`.
    /// - The policy rejects its configuration, or the leader has an earlier release (`upgrade-needed`).
    ///   `holds_data` and `min_replicas` need this release on all servers.
    pub async fn ensure(&self, spec: &MapSpec) -> Result<bool, WriteError> {
        let session = self.group.session();
        let mut call = EnsureMap::new(self.group.name());
        call.settings.clone_from(&spec.settings);
        call.layout = match (spec.ranges, spec.names.clone()) {
            (Some(_), Some(_)) => return Err(bad("a map has ranges or names: omit one").into()),
            (ranges, names) => ranges.map(Layout::Ranges).or(names.map(Layout::Names)),
        };
        if spec.policy.is_some() || spec.policy_config.is_some() {
            call.if_policy = Some(self.present_policy().await?);
        }
        let mut data = MapData::default();
        (data.holds_data, data.min_replicas) = (spec.holds_data, spec.min_replicas);
        loop {
            if let Some(present) = &call.if_policy {
                let plugins = session.plugins().await.map_err(|error| match error {
                    ReadError::NoResponse(error) => error,
                    refused => unexpected_reply(&refused),
                })?;
                let next = spec.policy_after(present, &plugins)?;
                if next != *present && next != PolicyConfig::kernel() {
                    session.check_policy(next.clone()).await?;
                }
                call.policy = Some(next);
            }
            match self.send_declaration(call.clone(), data).await?.1 {
                Ensured::OtherPolicy(present) => call.if_policy = Some(present),
                done => return Ok(done == Ensured::Changed),
            }
        }
    }

    /// Asks the leader with a request that changes nothing, because a read would transfer all partitions.
    async fn present_policy(&self) -> Result<PolicyConfig, WriteError> {
        let mut call = EnsureMap::new(self.group.name());
        call.if_policy = Some(PolicyConfig::kernel());
        match self.send_ensure(call).await {
            Ok((_, Ensured::OtherPolicy(present))) => Ok(present),
            Ok(_) | Err(WriteError::Refused(Refusal::UnknownMap { .. })) => {
                Ok(PolicyConfig::kernel())
            }
            Err(error) => Err(error),
        }
    }

    /// Sends the kernel's request, for the command line, which finds and installs policies itself.
    #[doc(hidden)]
    pub async fn send_ensure(&self, call: EnsureMap) -> Result<(Zxid, Ensured), WriteError> {
        self.group.call(call.into()).await
    }

    /// Does the same with the settings for data. Without them, earlier releases accept the request.
    #[doc(hidden)]
    pub async fn send_declaration(
        &self,
        map: EnsureMap,
        data: MapData,
    ) -> Result<(Zxid, Ensured), WriteError> {
        if data.is_unset() {
            return self.send_ensure(map).await;
        }
        let call = KernelOperation::DeclareMap(Box::new(DeclareMap { map, data }));
        self.group.call(call).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_changes_only_as_far_as_it_is_named() {
        let choice = |version: &str, configuration: &str| PolicyConfig {
            digest: Digest::sha256(version.as_bytes()),
            configuration: configuration.to_owned(),
        };
        let plugins =
            [("p", "1"), ("p", "2"), ("q", "0.10"), ("q", "0.9")].map(|(name, version)| {
                PluginInfo {
                    digest: choice(version, "").digest,
                    name: name.to_owned(),
                    size: 1,
                    description: json!({ "version": version }).to_string(),
                }
            });
        let present = choice("1", "[ 1 ]");
        for (spec, expected) in [
            (json!({"policy": "p", "replicas": 2}), Some(present.clone())),
            (json!({"policy_config": [1]}), Some(present.clone())),
            (json!({"policy_config": [2]}), Some(choice("1", "[2]"))),
            (json!({"policy": "p@2"}), Some(choice("2", "[ 1 ]"))),
            (json!({"policy": "q"}), Some(choice("0.10", ""))),
            (json!({"policy": "none"}), Some(PolicyConfig::kernel())),
            (json!({"policy": "none", "policy_config": 1}), None),
            (json!({"policy": "p@3"}), None),
        ] {
            let spec: MapSpec = serde_json::from_value(spec).unwrap();
            assert_eq!(
                spec.policy_after(&present, &plugins).ok(),
                expected,
                "{spec:?}"
            );
        }
        assert!(serde_json::from_value::<MapSpec>(json!({"replica": 2})).is_err());
    }

    #[test]
    fn the_error_for_a_missing_policy_names_the_remedy() {
        let refusal = find(&[], "sticky-balanced", PolicyConfig::kernel().digest).unwrap_err();
        let remedy = "sticky-balanced is not installed: run `folkmoot plugin install --standard`";
        assert!(refusal.to_string().contains(remedy), "{refusal}");
    }
}
