//! The permissions of a mount's team, which limit what its recipe reads outside (rule R84).

use super::{Access, Denial, Right, Rights, Target, Team};

impl Access {
    /// Returns the roles whose permissions a mount's recipe has. These are the roles that manage the
    /// mount, because each of them can replace the recipe by one that passes on what it reads. If only
    /// administrators manage it, they are the roles that write it.
    #[must_use]
    pub fn mount_team(&self, mount: &str) -> Option<Team> {
        let mount = Target::Path(mount);
        self.target_managers(mount)
            .or_else(|| self.target_team(mount))
    }

    /// Checks that all members of a team's roles may read a target.
    ///
    /// # Errors
    ///
    /// Some may not. The message names their role, but no identity.
    pub fn check_team_reads(&self, team: &Team, target: Target<'_>) -> Result<(), Denial> {
        let mut roles = team.roles().iter();
        match roles.find(|role| !self.role_reads(role, target)) {
            None => Ok(()),
            Some(role) => Err(Denial::new(format!(
                "the mount's team needs read on {target}, which its role {role} does not grant"
            ))),
        }
    }

    /// Returns whether a role grants `read` on a target, or other roles grant it to all its members.
    fn role_reads(&self, name: &str, target: Target<'_>) -> bool {
        let text = target.text();
        let position = self.roles.binary_search_by(|it| it.name.as_str().cmp(name));
        let indexed = position.ok().and_then(|position| self.roles.get(position));
        let grants_read = indexed.is_some_and(|role| {
            let mut grants = role.grants.matching(&text);
            grants.any(|(right, _)| right.includes(Right::Read))
        });
        // Taken as a name, a pattern matches exactly those patterns that include all its identities.
        let reads = |member: &String| Rights::new(Some(self), member).has(Right::Read, target);
        let members = self.document().role.get(name).map(|role| &role.members);
        grants_read || members.is_some_and(|all| !all.is_empty() && all.iter().all(reads))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_team_reads_what_all_its_members_may_read() {
        let json = r#"{"role": {
            "ops": {"members": ["ops/*"], "manage": ["*"]},
            "all": {"members": ["*"], "read": ["/public"]},
            "boss": {"members": ["pay/boss"], "read": ["/salaries"]},
            "pay": {"members": ["pay/*"], "manage": ["/pay", "/both"], "read": ["/rates", "group:db"]},
            "shop": {"members": ["shop/*"], "manage": ["/both"], "write": ["/pay", "/shop"]},
            "empty": {"manage": ["/empty"]}}}"#;
        let access = Access::new(1, serde_json::from_str(json).unwrap()).unwrap();
        for (mount, target, is_permitted) in [
            ("/pay/m", "/rates/eur", true),
            ("/pay/m", "group:db", true),
            ("/pay/m", "/public", true),
            ("/pay/m", "/salaries", false),
            ("/pay/m", "/shop", false),
            ("/both", "/public", true),
            ("/both", "/rates", false),
            ("/shop", "/pay", true),
            ("/shop", "group:db", false),
            ("/empty", "/public", false),
        ] {
            let team = access.mount_team(mount).unwrap();
            let checked = access.check_team_reads(&team, Target::parse(target).unwrap());
            assert_eq!(checked.is_ok(), is_permitted, "{mount} reads {target}");
        }
        assert_eq!(access.mount_team("/other"), None);
    }
}
