//! The methods that the release added to hosts and to the test kernel's server.

use folkmoot_sdk::host::HostCalls;
use folkmoot_sdk::prelude::*;

const _: fn(&dyn HostCalls, SessionId) -> (Option<String>, bool) =
    |host, session| (host.identity(session), host.has_role(session, "ops"));
const _: TreeError = TreeError::OwnerNotOpen;

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use folkmoot_test_kernel::{Client, Heartbeat, Mount, Refusal, Server};

    use crate::recipe::Desks;

    structs! { Heartbeat [Copy, Debug] { session: _, server: u64, arrived_ms: u64 } }

    #[test]
    fn a_session_without_heartbeats_expires_in_the_turns_of_the_leader() {
        let mut mount = Mount::of::<Desks>();
        let silent = mount.open_session();
        mount.call(silent, "acquire", serde_json::json!({"name": "a"}));
        let server: &mut Server = mount.server();
        let named: Result<Client, Refusal> = server.open_as("pay/api", &["staff"]);
        assert!(named.is_ok());
        let client: Client = server.open_with_timeout(4_000);
        server.elect_after(1);
        let heartbeat = Heartbeat {
            session: client.session,
            server: 1,
            arrived_ms: 0,
        };
        server.take_turn(100, &[heartbeat]);
        assert_eq!(mount.children("desks"), ["a"]);
        for _ in 0..1_000 {
            mount.server().take_turn(1_000, &[]);
        }
        assert!(mount.children("desks").is_empty());
    }
}
