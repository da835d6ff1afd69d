//! Step 1: three permits, and nobody waits.

use folkmoot_sdk::prelude::*;
use serde_json::json;

/// A semaphore with three permits.
#[derive(Default)]
pub struct Semaphore;

impl Recipe for Semaphore {
    fn describe() -> Description {
        Description::new("my-semaphore", "0.1.0")
            .operation("acquire", "Acquires a permit.")
            .grants()
            .operation(
                "release",
                "Takes the reply of `acquire`, and returns the permit.",
            )
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let session = cx.caller()?;
                if cx.tree().children("holders", None, 3)?.len() == 3 {
                    return Err(Rejection::new("held", "all permits are taken"));
                }
                let grant = Grant::create_numbered(cx, "holders/permit#", "", session)?;
                Outcome::reply(&grant)
            }
            "release" => {
                let grant: Grant = operation.arguments()?;
                grant.delete(cx)?;
                Outcome::reply(&json!({}))
            }
            _ => Err(operation.unknown()),
        }
    }
}
folkmoot_sdk::export!(Semaphore);

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::Mount;

    #[test]
    fn three_sessions_get_a_permit() {
        let mut mount = Mount::of::<Semaphore>();
        let sessions = [0; 4].map(|_| mount.open_session());
        let grant = mount.call(sessions[0], "acquire", json!({}));
        mount.call(sessions[1], "acquire", json!({}));
        mount.call(sessions[2], "acquire", json!({}));
        let rejection = mount.call_rejected(sessions[3], "acquire", json!({}));
        assert_eq!(rejection.code, "held");

        mount.call(sessions[0], "release", grant);
        mount.call(sessions[3], "acquire", json!({}));
    }

    #[test]
    fn a_permit_returns_with_its_session() {
        let mut mount = Mount::of::<Semaphore>();
        let sessions = [0; 4].map(|_| mount.open_session());
        for session in &sessions[..3] {
            mount.call(*session, "acquire", json!({}));
        }
        mount.close_session(sessions[0]);
        mount.call(sessions[3], "acquire", json!({}));
    }
}
