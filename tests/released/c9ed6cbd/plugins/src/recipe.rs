//! A recipe: desks that are granted for a minute. Only staff get the desk `office`.

use std::fmt::Debug;

use folkmoot_sdk::callers::Callers;
use folkmoot_sdk::fair_queue::TimedGrant;
use folkmoot_sdk::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default)]
pub struct Desks;

#[derive(Deserialize, Serialize)]
pub struct Request {
    is_staff: bool,
    asked: LogTime,
}

opaque! { TimedGrant [Clone, Debug, Eq, Serialize] }

impl Recipe for Desks {
    fn describe() -> Description {
        Description::new("desks", "1.0.0")
            .handles_changed_nodes()
            .view("Desks", "desks/{name}")
            .operation("acquire", "Takes a desk.")
            .may_wait()
            .operation("whoami", "Replies with the caller and a name.")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let name = QueueName::parse(operation.argument::<String>("name")?)?;
        let (session, callers): (_, Callers) = (cx.caller()?, cx.callers());
        match operation.name() {
            "acquire" => {
                let request = Request {
                    is_staff: callers.has_role(session, "staff"),
                    asked: cx.now(),
                };
                let entered = self.enter(cx, &name, &request, MaxWait::Unlimited)?;
                entered.or_rejection(|| Rejection::new("held", "taken"))
            }
            "whoami" => Outcome::reply(&(callers.identity(session), name.original(), &name)),
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        for path in event.changed_nodes() {
            cx.log(format!("changed {path}"));
        }
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Desks);

impl FairQueue for Desks {
    type Request = Request;
    type Reply = TimedGrant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        request: &Request,
    ) -> Result<Option<TimedGrant>, Rejection> {
        let path = format!("desks/{}", name.as_str());
        if cx.tree().stat(&path)?.is_some() || self.passes_over(cx, name, request)? {
            return Ok(None);
        }
        let end = cx.now().plus_millis(60_000);
        let grant = Grant::create(cx, path, "", session)?;
        Ok(Some(grant.until(request.asked, end)))
    }

    fn passes_over(
        &self,
        _: &Context,
        name: &QueueName,
        request: &Request,
    ) -> Result<bool, Rejection> {
        Ok(name.as_str() == "office" && !request.is_staff)
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::{Completion, Mount};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_recipe_sees_its_caller_and_names_with_slashes() {
        let mut mount = Mount::of::<Desks>();
        let ann = mount.open_session_as("pay/ann", &[]);
        let reply = mount.call(ann, "whoami", json!({"name": "east/1"}));
        assert_eq!(reply, json!(["pay/ann", "east/1", "east/1"]));
    }

    #[test]
    fn staff_pass_a_guest_who_is_blocked() {
        let mut mount = Mount::of::<Desks>();
        let (guest, staff) = (mount.open_session(), mount.open_session_as("a", &["staff"]));
        let ticket = mount.call_and_wait(guest, "acquire", json!({"name": "office"}));
        let grant = mount.call(staff, "acquire", json!({"name": "office"}));
        assert_eq!(grant["grant_duration_ms"], 60_000);
        assert!(mount.waits(ticket));
    }

    #[test]
    fn a_waiter_gets_a_desk_whose_node_a_client_deletes() {
        let mut mount = Mount::of::<Desks>();
        let (one, two) = (mount.open_session(), mount.open_session());
        let grant = mount.call(one, "acquire", json!({"name": "a"}));
        let ticket = mount.call_and_wait(two, "acquire", json!({"name": "a"}));
        mount.advance_millis(500);
        let token = Zxid(grant["token"].as_u64().unwrap());
        mount.delete_guarded(one, "desks/a", token).unwrap();
        assert!(
            mount
                .log()
                .iter()
                .any(|line| line.ends_with("changed desks/a"))
        );
        let Some(Completion::Reply(next)) = mount.completion(ticket) else {
            panic!("no grant");
        };
        assert_eq!(next["grant_duration_ms"], 60_500);
    }
}
