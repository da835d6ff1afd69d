//! The users that have a share together (rule R55).

use std::sync::Arc;

/// The names of some roles, in order and with commas between them.
pub type Team = Arc<str>;

#[cfg(test)]
mod tests {
    use crate::access::{Access, Target};

    #[test]
    fn administrators_are_no_team() {
        let json = r#"{"role": {
            "ops": {"members": ["ops/*", "pay/boss"], "manage": ["*"]},
            "all": {"members": ["*"], "read": ["*"]},
            "pay": {"members": ["pay/*"], "write": ["group:pay.*"], "manage": ["group:pay.a"]}}}"#;
        let access = Access::new(1, serde_json::from_str(json).unwrap()).unwrap();
        assert_eq!(access.team_of("pay/api"), Some("all,pay".into()));
        for identity in ["root", "ops/ann", "pay/boss"] {
            assert_eq!(access.team_of(identity), None);
        }
        assert_eq!(access.team_on(Target::Group("pay.a")), Some("pay".into()));
        assert_eq!(access.team_on(Target::Group("other")), None);
    }
}
