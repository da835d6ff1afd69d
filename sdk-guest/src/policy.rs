//! The description and configuration of policies: rebalancers and failure detectors.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::rejection::Rejection;

/// The code for a configuration that the policy does not accept.
pub const BAD_CONFIGURATION: &str = "bad-configuration";

/// The description that a policy gives of itself. The kernel reads it when the component is
/// installed.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PolicyDescription {
    name: &'static str,
    version: &'static str,
    summary: &'static str,
    needs: Vec<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wants: Vec<&'static str>,
    #[serde(skip_serializing_if = "Value::is_null")]
    configuration: Value,
}

impl PolicyDescription {
    /// Creates a description without required columns and without a configuration.
    #[must_use]
    pub const fn new(name: &'static str, version: &'static str, summary: &'static str) -> Self {
        Self {
            name,
            version,
            summary,
            needs: Vec::new(),
            wants: Vec::new(),
            configuration: Value::Null,
        }
    }

    /// Adds a column that the policy requires, as `table.column`. A kernel that does not provide
    /// the column refuses the policy.
    #[must_use]
    pub fn needs(mut self, column: &'static str) -> Self {
        self.needs.push(column);
        self
    }

    /// Requires all that a rebalancer needs to split and merge: loads, ranges, samples and limits.
    #[must_use]
    pub fn needs_ranges(mut self) -> Self {
        self.needs.extend([
            "partitions.load",
            "partitions.load-age",
            "partitions.first",
            "partitions.last",
            "partitions.created",
            "partitions.merging",
            "request.partitions-min",
            "request.partitions-max",
            "samples.hash",
        ]);
        self
    }

    /// Requests [the earlier loads](crate::rebalancer::PartitionDetails::earlier_loads) of partitions. A
    /// kernel that keeps none still accepts the policy.
    #[must_use]
    pub fn wants_earlier_loads(mut self) -> Self {
        self.wants.extend([
            "partitions.earlier-load-1",
            "partitions.earlier-load-2",
            "partitions.earlier-load-3",
            "partitions.earlier-load-4",
            "partitions.earlier-load-5",
        ]);
        self
    }

    /// Sets the JSON Schema of the configuration. Servers refuse one that does not match it.
    #[must_use]
    pub fn configured_by(mut self, schema: Value) -> Self {
        self.configuration = schema;
        self
    }

    /// Returns the name of the policy.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the description as JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Strings and JSON values can always be serialised.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Parses a configuration from JSON. An empty one yields the default.
///
/// # Errors
///
/// A rejection `bad-configuration` if the JSON cannot be parsed as `T`.
pub fn configuration<T: Default + DeserializeOwned>(bytes: &[u8]) -> Result<T, Rejection> {
    if bytes.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_slice(bytes).map_err(|error| Rejection::new(BAD_CONFIGURATION, error))
}

/// Accepts only an empty configuration.
///
/// # Errors
///
/// A rejection `bad-configuration` for any other.
pub fn no_configuration(bytes: &[u8]) -> Result<(), Rejection> {
    if bytes.is_empty() {
        Ok(())
    } else {
        Err(Rejection::new(
            BAD_CONFIGURATION,
            "this policy takes no configuration",
        ))
    }
}
