//! Versions of a recipe that keeps values under names, for the scenarios of upgrades (rule R83). The first
//! one has them in the nodes `1-NAME`, and the others in `2-NAME`.

use folkmoot_core::plugin::{CHILDREN_MAX, GuestCall, GuestOutcome, Rejection, TreeError, TxnView};
use folkmoot_proto::Digest;
use serde_json::json;

/// The duration of each migration.
pub(crate) const MIGRATION_MS: u64 = 1_000;
/// The ephemeral node that the operation `hold` creates.
pub(crate) const HOLDER: &str = "holder";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stock {
    /// It accepts any nodes without converting them.
    First,
    Sound,
    /// It declares no conversion back.
    OneWay,
    /// Its conversion back is rejected.
    Refusing,
    /// Its conversion back writes 0 for each value.
    Forgetful,
    /// Its migrations create the holder's node again.
    Evicting,
    /// Its migrations revoke the holder's grant.
    Revoking,
}

impl Stock {
    pub(crate) const ALL: [Self; 7] = [
        Self::First,
        Self::Sound,
        Self::OneWay,
        Self::Refusing,
        Self::Forgetful,
        Self::Evicting,
        Self::Revoking,
    ];

    pub(super) fn find(digest: Digest) -> Option<Self> {
        static DIGESTS: std::sync::LazyLock<[(Digest, Stock); 7]> =
            std::sync::LazyLock::new(|| Stock::ALL.map(|it| (it.digest(), it)));
        DIGESTS.iter().find(|it| it.0 == digest).map(|it| it.1)
    }

    /// Returns its description, which also stands for its component.
    pub(crate) fn description(self) -> String {
        let state_version = if self == Self::First { 1 } else { 2 };
        let goes_back = !matches!(self, Self::First | Self::OneWay);
        let description = json!({
            "name": "stock",
            "version": format!("{self:?}"),
            "state_version": state_version,
            "migrates_back_to": goes_back.then_some(1),
        });
        description.to_string()
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::sha256(self.description().as_bytes())
    }

    /// Any operation but `hold` is a name. It sets the value to its payload, or deletes it for an empty one.
    pub(super) fn call(
        self,
        call: GuestCall,
        view: &mut TxnView,
    ) -> Result<GuestOutcome, Rejection> {
        let done = match call {
            GuestCall::Invoke { operation, payload } => {
                let replied = self.invoke(view, &operation, payload);
                replied.map(|()| GuestOutcome::Reply(Vec::new()))
            }
            GuestCall::Migrate { from_state_version } if self != Self::First => {
                let migrated = self.migrate(view, from_state_version == 2);
                migrated.map(|()| GuestOutcome::Done)
            }
            _ => Ok(GuestOutcome::Done),
        };
        done.map_err(|error| Rejection {
            code: "failed".to_owned(),
            message: error.to_string(),
            details: Vec::new(),
        })
    }

    fn invoke(self, view: &mut TxnView, name: &str, value: Vec<u8>) -> Result<(), TreeError> {
        if name == "hold" {
            return view
                .create(HOLDER, Vec::new(), view.context().session, false)
                .map(drop);
        }
        let node = format!("{}-{name}", if self == Self::First { 1 } else { 2 });
        match view.stat(&node)? {
            _ if value.is_empty() => view.delete(&node, None),
            Some(_) => view.set(&node, value, None).map(drop),
            None => view.create(&node, value, None, false).map(drop),
        }
    }

    fn migrate(self, view: &mut TxnView, goes_back: bool) -> Result<(), TreeError> {
        if goes_back && self == Self::Refusing {
            return Err(TreeError::ReadOnly);
        }
        let (from, to) = if goes_back {
            ("2-", "1-")
        } else {
            ("1-", "2-")
        };
        for node in view.children("", None, CHILDREN_MAX)? {
            let (mut value, stat) = view.read(&node)?;
            if node == HOLDER {
                if self == Self::Evicting {
                    view.delete(HOLDER, None)?;
                    view.create(HOLDER, value, stat.ephemeral_owner, false)?;
                } else if self == Self::Revoking {
                    view.revoke(HOLDER, stat.czxid)
                        .or(Err(TreeError::ReadOnly))?;
                }
                continue;
            }
            // A mixture of layouts fails.
            let name = node.strip_prefix(from).ok_or(TreeError::BadPath)?;
            if goes_back && self == Self::Forgetful {
                value = b"0".to_vec();
            }
            view.delete(&node, None)?;
            view.create(&format!("{to}{name}"), value, None, false)?;
        }
        Ok(())
    }
}
