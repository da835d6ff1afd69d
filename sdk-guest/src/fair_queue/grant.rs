//! Grants: nodes that belong to a session and have a fencing token.

use serde::{Deserialize, Serialize};

use super::{QueueName, is_in_queue};
use crate::context::Context;
use crate::host::{Stat, TreeError};
use crate::ids::{LogTime, SessionId, Zxid};
use crate::rejection::Rejection;

/// A grant to a session: the reply to `acquire`, and the argument of `release`. `folkmoot hold` and the
/// client library work with every recipe that has these two operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Grant {
    /// The fencing token: the `czxid` of the node `guard`.
    pub token: Zxid,
    /// The path of the node that exists as long as the grant, relative to the mount.
    pub guard: String,
}

/// A grant that its recipe ends at a certain time: a reply to `acquire`. See [`Grant::until`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct TimedGrant {
    #[serde(flatten)]
    grant: Grant,
    /// The client counts it from before it sent the request.
    grant_duration_ms: u64,
}

/// The arguments of `release`, for a recipe that takes the outcome of the work.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Release<T> {
    token: Zxid,
    guard: String,
    /// The outcome of the work, if the holder has sent one.
    pub outcome: Option<T>,
}

impl<T> Release<T> {
    /// Returns the grant, for [`FairQueue::release`](super::FairQueue::release).
    #[must_use]
    pub fn grant(&self) -> Grant {
        let (token, guard) = (self.token, self.guard.clone());
        Grant { token, guard }
    }
}

impl Grant {
    /// Returns a reply that makes the holder stop before `end`. Set a timer that deletes the grant's
    /// node then.
    ///
    /// `asked` is the time of the call that has made the request. If requests can wait, store it in
    /// [`FairQueue::Request`](super::FairQueue::Request): the holder cannot know how long its
    /// request has waited, so that it counts from before it sent the request.
    #[must_use]
    pub fn until(self, asked: LogTime, end: LogTime) -> TimedGrant {
        TimedGrant {
            grant: self,
            grant_duration_ms: end.0.saturating_sub(asked.0),
        }
    }

    /// Creates the node of a grant, which the kernel deletes when `session` ends. Its parent is
    /// created if it does not exist.
    ///
    /// # Errors
    ///
    /// The errors of the tree.
    pub fn create(
        cx: &mut Context,
        guard: String,
        data: impl Into<Vec<u8>>,
        session: SessionId,
    ) -> Result<Self, TreeError> {
        let data = data.into();
        let token = with_parent(cx, parent_of(&guard), |cx| {
            cx.tree_mut()
                .create_ephemeral(&guard, data.clone(), session)
        })?;
        Ok(Self { token, guard })
    }

    /// Creates the node of a grant as [`Grant::create`] does, and appends a number to its name, so
    /// that a session can have several grants.
    ///
    /// # Errors
    ///
    /// The errors of the tree.
    pub fn create_numbered(
        cx: &mut Context,
        prefix: &str,
        data: impl Into<Vec<u8>>,
        session: SessionId,
    ) -> Result<Self, TreeError> {
        let data = data.into();
        let parent = parent_of(prefix);
        let created = with_parent(cx, parent, |cx| {
            cx.tree_mut()
                .create_ephemeral_sequential(prefix, data.clone(), session)
        })?;
        Ok(Self {
            token: created.zxid,
            guard: format!("{parent}/{}", created.name),
        })
    }

    /// Checks that the caller has this grant.
    ///
    /// # Errors
    ///
    /// A rejection `not-holder`.
    pub fn check(&self, cx: &Context) -> Result<(), Rejection> {
        let caller = cx.caller()?;
        let node = cx.tree().stat(&self.guard)?;
        let holds = |node: Stat| node.owner == Some(caller) && node.czxid == self.token;
        if node.is_some_and(holds) && !is_in_queue(&self.guard) {
            return Ok(());
        }
        let rejection = Rejection::new("not-holder", "this session does not have this grant");
        Err(match node {
            Some(node) => rejection
                .with("holder", node.owner.unwrap_or_default())
                .with("token", node.czxid),
            None => rejection,
        })
    }

    /// Ends a grant of the caller, and returns the queue of those who wait for it.
    ///
    /// # Errors
    ///
    /// A rejection `not-holder` if the caller does not have this grant.
    pub fn delete(&self, cx: &mut Context) -> Result<QueueName, Rejection> {
        self.check(cx)?;
        cx.tree_mut().delete(&self.guard)?;
        QueueName::of_path(&self.guard)
            .ok_or_else(|| Rejection::new("not-holder", "the guard is not that of a grant"))
    }

    /// Returns the JSON Schema of a grant.
    #[must_use]
    pub fn schema() -> serde_json::Value {
        serde_json::json!({
            "type": "object",
            "properties": {
                "token": {"type": "integer", "minimum": 1},
                "guard": {"type": "string"},
            },
            "required": ["token", "guard"],
            "additionalProperties": false,
        })
    }
}

fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Creates a node, and before it the parent if that is missing.
///
/// # Errors
///
/// The errors of `create`, and those of [`TreeMut::ensure`](crate::context::TreeMut::ensure).
pub fn with_parent<T>(
    cx: &mut Context,
    parent: &str,
    create: impl Fn(&mut Context) -> Result<T, TreeError>,
) -> Result<T, TreeError> {
    match create(cx) {
        Err(TreeError::NoParent) => {
            cx.tree_mut().ensure(parent)?;
            create(cx)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_can_be_missing_but_not_misspelt() {
        let parse = |more: &str| {
            let arguments = format!(r#"{{"token":9,"guard":"a"{more}}}"#);
            let release: Release<u8> = serde_json::from_str(&arguments).ok()?;
            Some((release.grant().token, release.outcome))
        };
        assert_eq!(parse(""), Some((Zxid(9), None)));
        assert_eq!(parse(r#","outcome":7"#), Some((Zxid(9), Some(7))));
        assert_eq!(parse(r#","outcom":7"#), None);
    }
}
