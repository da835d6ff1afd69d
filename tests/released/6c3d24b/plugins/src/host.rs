//! A host without nodes, such as an author writes for tests without the test kernel.

use folkmoot_sdk::host::{Created, HostCalls};
use folkmoot_sdk::prelude::*;

/// The host, with the lines that the plugin has logged.
#[derive(Default)]
pub struct Empty(pub Vec<String>);

impl HostCalls for Empty {
    fn read(&self, _: &str) -> Result<Node, TreeError> {
        Err(TreeError::NoNode)
    }

    fn stat(&self, _: &str) -> Result<Option<Stat>, TreeError> {
        Ok(None)
    }

    fn create(
        &mut self,
        path: &str,
        _: Vec<u8>,
        _: Option<SessionId>,
        _: bool,
    ) -> Result<Created, TreeError> {
        Ok(Created {
            zxid: Zxid(7),
            name: path.to_owned(),
        })
    }

    fn set(&mut self, _: &str, _: Vec<u8>, _: Option<u64>) -> Result<u64, TreeError> {
        Err(TreeError::NoNode)
    }

    fn delete(&mut self, _: &str, _: Option<u64>) -> Result<(), TreeError> {
        Err(TreeError::NoNode)
    }

    fn children(&self, _: &str, _: Option<&str>, _: u32) -> Result<Vec<String>, TreeError> {
        Ok(Vec::new())
    }

    fn session_is_open(&self, _: SessionId) -> bool {
        true
    }

    fn follow(&mut self, _: SessionId) -> bool {
        true
    }

    fn is_waiting(&self, _: Ticket) -> bool {
        false
    }

    fn complete(&mut self, _: Ticket, _: Result<Vec<u8>, Rejection>) -> bool {
        false
    }

    fn set_timer(&mut self, _: &str, _: LogTime, _: Vec<u8>) -> Result<(), TreeError> {
        Ok(())
    }

    fn cancel_timer(&mut self, _: &str) -> bool {
        false
    }

    fn random(&mut self) -> u64 {
        4
    }

    fn log(&mut self, message: &str) {
        self.0.push(message.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_sdk::context::CallContext;
    use folkmoot_sdk::instance::Instance;

    use super::*;
    use crate::recipe::Rooms;

    #[test]
    fn a_recipe_runs_on_another_host() {
        let call = CallContext {
            session: Some(SessionId(1)),
            zxid: Zxid(7),
            now: LogTime(0),
        };
        let mut host = Empty::default();
        let mut instance = Instance::of::<Rooms<2>>();
        assert!(instance.describe().contains("Books a room."));
        instance.configure(b"").unwrap();
        let outcome = instance.invoke(&mut host, call, "acquire", br#"{"name": "blue"}"#);
        let Ok(Outcome::Reply(reply)) = outcome else {
            panic!("{outcome:?}");
        };
        let grant: Grant = serde_json::from_slice(&reply).unwrap();
        assert_eq!((grant.token, grant.guard.as_str()), (Zxid(7), "rooms/blue"));
        instance.on_event(&mut host, call, Event::Resync).unwrap();
        instance.migrate(&mut host, call, 1).unwrap();

        let mut cx = Context::new(&mut host, call);
        let name = QueueName::of_path(&grant.guard).unwrap();
        let rooms = Rooms::<2>::default();
        rooms.settle(&mut cx, &name).unwrap();
        rooms.settle_at(&mut cx, &name, LogTime(1)).unwrap();
        let sleep = Operation::new("sleep", br#"{"millis": 1}"#);
        let outcome = rooms.invoke(&mut cx, sleep);
        assert!(matches!(outcome, Ok(Outcome::Wait { deadline: None, .. })));
        assert_eq!(host.0, ["resync"]);
    }
}
