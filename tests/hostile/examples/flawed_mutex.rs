//! A mutex that breaks the contract of a grant in the way that its configuration names.

use folkmoot_sdk::prelude::*;

const HOLDER: &str = "holder";
/// Exists while the grant needs a further release. That is no flaw, and the check must accept it.
const REPEATED: &str = "repeated";

/// A mutex whose waiting requests are never served.
#[derive(Debug, Default)]
pub struct FlawedMutex {
    flaw: String,
}

impl Recipe for FlawedMutex {
    fn describe() -> Description {
        Description::new("flawed-mutex", env!("CARGO_PKG_VERSION"))
            .operation("acquire", "Acquires the mutex.")
            .grants()
            .operation("release", "Releases it.")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.flaw = String::from_utf8_lossy(configuration).into_owned();
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => self.acquire(cx, operation),
            _ => self.release(cx, operation),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        if matches!(event, Event::Timer { .. }) {
            cx.tree_mut().delete(HOLDER)?;
        }
        Ok(())
    }
}

folkmoot_sdk::export!(FlawedMutex);

impl FlawedMutex {
    fn acquire(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        if self.flaw == "refuses-wait-ms" {
            operation.no_arguments()?;
        }
        if let Some(holder) = cx.tree().stat(HOLDER)? {
            return match (self.flaw.as_str(), operation.max_wait()?) {
                ("counts-repeats", _) => {
                    cx.tree_mut().put(REPEATED, "")?;
                    Outcome::reply(&Grant {
                        token: holder.czxid,
                        guard: HOLDER.to_owned(),
                    })
                }
                ("other-code", _) => Err(Rejection::new("full", "it is taken")),
                ("ignores-wait-ms", _)
                | ("no-deadline", MaxWait::Millis(1..))
                | ("forgets-waiters", MaxWait::Unlimited) => Ok(Outcome::wait(None, "")),
                _ => Err(Rejection::new("held", "it is taken")),
            };
        }
        let session = cx.caller()?;
        let mut grant = Grant::create(cx, HOLDER.to_owned(), "", session)?;
        match self.flaw.as_str() {
            "no-guard" => return Outcome::reply(&grant.token),
            "wrong-token" => grant.token = Zxid(1),
            "brief-and-wants-name" => {
                let end = cx.now().plus_millis(1);
                cx.timers().set("end", end, "")?;
            }
            _ => {}
        }
        Outcome::reply(&grant)
    }

    fn release(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match self.flaw.as_str() {
            "release-wants-name" | "brief-and-wants-name" => {
                operation.argument::<String>("name")?;
            }
            "release-never-rejects" => _ = operation.arguments::<Grant>()?.delete(cx),
            "counts-repeats" if cx.tree_mut().delete(REPEATED)? => {}
            "release-keeps-node" => {}
            "release-ignores-token" => _ = cx.tree_mut().delete(HOLDER)?,
            _ => _ = operation.arguments::<Grant>()?.delete(cx)?,
        }
        Outcome::reply(&())
    }
}
