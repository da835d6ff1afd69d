//! The users that have a share together (rule R55).

use core::fmt;
use core::net::IpAddr;
use std::sync::Arc;

/// The holder of a share, usually a set of roles. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Team(Arc<Members>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Members {
    BeforeLogin,
    Address(IpAddr),
    /// Sorted, distinct and not empty.
    Roles(Vec<Arc<str>>),
}

impl Team {
    /// Returns the team of some roles, or `None` without any.
    pub(super) fn with_roles(roles: impl IntoIterator<Item = Arc<str>>) -> Option<Self> {
        let mut roles = Vec::from_iter(roles);
        roles.sort_unstable();
        roles.dedup();
        (!roles.is_empty()).then(|| Self(Arc::new(Members::Roles(roles))))
    }

    /// Returns the team of ZooKeeper's clients that must still log in.
    pub(super) fn before_login() -> Self {
        Self(Arc::new(Members::BeforeLogin))
    }

    /// Returns the team of the clients at an address that have not proved an identity.
    #[must_use]
    pub fn at(address: IpAddr) -> Self {
        Self(Arc::new(Members::Address(address.to_canonical())))
    }

    /// Returns the names of its roles, in order.
    #[must_use]
    pub fn roles(&self) -> &[Arc<str>] {
        match &*self.0 {
            Members::Roles(roles) => roles,
            Members::BeforeLogin | Members::Address(_) => &[],
        }
    }
}

impl From<&str> for Team {
    /// Returns the team of a single role.
    fn from(role: &str) -> Self {
        Self(Arc::new(Members::Roles(vec![role.into()])))
    }
}

impl fmt::Display for Team {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Members::BeforeLogin => out.write_str("(before SASL)"),
            Members::Address(address) => write!(out, "at {address}"),
            Members::Roles(roles) => out.write_str(&roles.join(",")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Access, Target};

    #[test]
    fn both_forms_of_an_address_are_one_team_without_roles() {
        let [v4, v6] = ["10.0.0.1", "::ffff:10.0.0.1"].map(|it| Team::at(it.parse().unwrap()));
        assert_eq!(v4, v6);
        assert_eq!(v6.to_string(), "at 10.0.0.1");
        assert!(v4.roles().is_empty());
    }

    #[test]
    fn administrators_are_no_team() {
        let json = r#"{"role": {
            "ops": {"members": ["ops/*", "pay/boss"], "manage": ["*"]},
            "all": {"members": ["*"], "read": ["*"]},
            "pay": {"members": ["pay/*"], "write": ["group:pay.*"], "manage": ["group:pay.a"]}}}"#;
        let access = Access::new(1, serde_json::from_str(json).unwrap()).unwrap();
        let team = access.identity_team("pay/api").unwrap();
        assert_eq!(team.roles(), ["all", "pay"].map(Arc::<str>::from));
        assert_eq!(access.team_of("pay/api").as_deref(), Some("all,pay"));
        assert_eq!(
            access.team_on(Target::Group("pay.a")).as_deref(),
            Some("pay")
        );
        for identity in ["root", "ops/ann", "pay/boss"] {
            assert_eq!(access.identity_team(identity), None);
        }
        assert_eq!(
            access.target_team(Target::Group("pay.a")),
            Some("pay".into())
        );
        assert_eq!(access.target_team(Target::Group("other")), None);
    }
}
