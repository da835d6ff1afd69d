//! A lock with readers, and an echo. `tests/e2e/tests/long/plugin_load.rs` builds it in a new project,
//! like its twins in the other languages.

use folkmoot_sdk::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default)]
pub struct Load;

#[derive(Deserialize)]
struct Acquire {
    name: String,
    #[serde(default)]
    shared: bool,
}

#[derive(Deserialize, Serialize)]
struct Echo {
    text: String,
}

impl FairQueue for Load {
    /// Whether the request is that of a reader.
    type Request = bool;
    type Reply = Grant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        shared: &bool,
    ) -> Result<Option<Grant>, Rejection> {
        let writer = format!("holders/{name}");
        if cx.tree().stat(&writer)?.is_some() {
            return Ok(None);
        }
        let prefix = format!("{name}#");
        if *shared {
            let reader = format!("readers/{prefix}");
            return Ok(Some(Grant::create_numbered(cx, &reader, "", session)?));
        }
        let first = cx.tree().children("readers", Some(&prefix), 1)?;
        if first.iter().any(|reader| reader.starts_with(&prefix)) {
            return Ok(None);
        }
        Ok(Some(Grant::create(cx, writer, "", session)?))
    }
}

impl Recipe for Load {
    fn describe() -> Description {
        Description::new("load", "0.1.0")
            .operation(
                "acquire",
                "Waits for the lock `name`, which can be `shared`.",
            )
            .grants()
            .may_wait()
            .operation("release", "Ends a grant.")
            .operation("echo", "Stores its `text`, and replies with it.")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let Acquire { name, shared } = operation.arguments()?;
                self.enter(cx, &QueueName::parse(name)?, &shared, operation.max_wait()?)?
                    .or_rejection(|| Rejection::new("held", "the lock is held"))
            }
            "release" => self.release(cx, &operation.arguments()?),
            "echo" => {
                let echo: Echo = operation.arguments()?;
                cx.tree_mut().put("text", echo.text.as_str())?;
                Outcome::reply(&echo)
            }
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

folkmoot_sdk::export!(Load);
