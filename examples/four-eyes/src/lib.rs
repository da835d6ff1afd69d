//! A recipe that sees who calls: anybody can propose a change, and somebody else with the role
//! `approver` approves it. `plugin.py` and `plugin.js` are the same recipe in other languages.

use folkmoot_sdk::prelude::*;

/// The node with the identity whose proposal waits for its approval.
const PROPOSER: &str = "proposer";

/// The recipe.
#[derive(Debug, Default)]
pub struct FourEyes;

impl Recipe for FourEyes {
    fn describe() -> Description {
        Description::new("four-eyes", "0.1.0")
            .operation("propose", "Makes a proposal, and replies with the caller.")
            .operation("approve", "Approves it, and replies with the proposer.")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "propose" => propose(cx),
            "approve" => approve(cx),
            _ => Err(operation.unknown()),
        }
    }
}

folkmoot_sdk::export!(FourEyes);

fn propose(cx: &mut Context) -> Result<Outcome, Rejection> {
    if cx.tree().stat(PROPOSER)?.is_some() {
        let message = "another proposal waits for its approval";
        return Err(Rejection::new("pending", message));
    }
    let identity = cx.callers().identity(cx.caller()?).unwrap_or_default();
    cx.tree_mut().put(PROPOSER, identity.as_str())?;
    Outcome::reply(&identity)
}

fn approve(cx: &mut Context) -> Result<Outcome, Rejection> {
    let session = cx.caller()?;
    let identity = cx.callers().identity(session).unwrap_or_default();
    if !cx.callers().has_role(session, "approver") {
        let message = format!("{identity} needs the role approver");
        return Err(Rejection::new("no-approver", message));
    }
    let proposal = cx.tree().node(PROPOSER)?;
    let Some(proposal) = proposal.filter(|node| node.data != identity.as_bytes()) else {
        let message = "nobody else has made a proposal";
        return Err(Rejection::new("no-proposal", message));
    };
    cx.tree_mut().delete(PROPOSER)?;
    Outcome::reply(&String::from_utf8_lossy(&proposal.data))
}

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    #[test]
    fn another_identity_with_the_role_approves() {
        let mut mount = Mount::of::<FourEyes>();
        let shared = mount.open_session();
        let ann = mount.open_session_as("pay/ann", &["approver"]);
        let bob = mount.open_session_as("pay/bob", &["approver"]);
        assert_eq!(mount.call(ann, "propose", json!({})), "pay/ann");
        for (session, code) in [(shared, "no-approver"), (ann, "no-proposal")] {
            let rejection = mount.call_rejected(session, "approve", json!({}));
            assert_eq!(rejection.code, code);
        }
        assert_eq!(mount.call(bob, "approve", json!({})), "pay/ann");
    }
}
