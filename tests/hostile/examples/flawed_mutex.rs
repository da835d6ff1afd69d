//! A mutex that breaks the contract of a grant in the way that its configuration names.

use folkmoot_sdk::prelude::*;

const HOLDER: &str = "holder";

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
}

folkmoot_sdk::export!(FlawedMutex);

impl FlawedMutex {
    fn acquire(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        if self.flaw == "refuses-wait-ms" {
            operation.no_arguments()?;
        }
        if cx.tree().stat(HOLDER)?.is_some() {
            return match (self.flaw.as_str(), operation.max_wait()?) {
                ("other-code", _) => Err(Rejection::new("full", "it is taken")),
                ("ignores-wait-ms", _) | ("no-deadline", MaxWait::Millis(1..)) => {
                    Ok(Outcome::wait(None, ""))
                }
                _ => Err(Rejection::new("held", "it is taken")),
            };
        }
        let session = cx.caller()?;
        let mut grant = Grant::create(cx, HOLDER.to_owned(), "", session)?;
        match self.flaw.as_str() {
            "no-guard" => return Outcome::reply(&grant.token),
            "wrong-token" => grant.token = Zxid(1),
            _ => {}
        }
        Outcome::reply(&grant)
    }

    fn release(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match self.flaw.as_str() {
            "release-wants-name" => _ = operation.argument::<String>("name")?,
            "release-keeps-node" => {}
            "release-ignores-token" => _ = cx.tree_mut().delete(HOLDER)?,
            _ => _ = operation.arguments::<Grant>()?.delete(cx)?,
        }
        Outcome::reply(&())
    }
}
