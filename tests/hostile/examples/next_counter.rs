//! A later version of the standard counter, which keeps the total in another node. Tests upgrade to
//! it and go back.

use folkmoot_sdk::prelude::*;

/// The node of the standard counter.
const BEFORE: &str = "total";
/// The node of this version.
const NOW: &str = "sum";

/// A counter.
#[derive(Debug, Default)]
pub struct NextCounter {
    /// Whether the conversion back loses the total. The configuration `forgets` chooses that.
    forgets: bool,
}

impl Recipe for NextCounter {
    fn describe() -> Description {
        Description::new("counter", "99.0.0")
            .state_version(2)
            .migrates_back_to(1)
            .operation("add", "Adds `amount` and replies with the new total.")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.forgets = configuration == b"forgets";
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let total = cx.tree().read_i64(NOW)? + operation.argument::<i64>("amount")?;
        cx.tree_mut().write_i64(NOW, total)?;
        Outcome::reply(&total)
    }

    fn migrate(&self, cx: &mut Context, _from_state_version: u64) -> Result<(), Rejection> {
        rename(cx, BEFORE, NOW)
    }

    fn migrate_back(&self, cx: &mut Context) -> Result<(), Rejection> {
        if self.forgets {
            cx.tree_mut().write_i64(NOW, 0)?;
        }
        rename(cx, NOW, BEFORE)
    }
}

folkmoot_sdk::export!(NextCounter);

/// Moves the total, and any nodes that a test has created below it.
fn rename(cx: &mut Context, from: &str, to: &str) -> Result<(), Rejection> {
    let total = cx.tree().read_i64(from)?;
    cx.tree_mut().write_i64(to, total)?;
    loop {
        let names = cx.tree().children(from, None, 1000)?;
        if names.is_empty() {
            cx.tree_mut().delete(from)?;
            return Ok(());
        }
        for name in names {
            let path = format!("{from}/{name}");
            let data = cx.tree().node(&path)?.map(|node| node.data);
            cx.tree_mut()
                .create(&format!("{to}/{name}"), data.unwrap_or_default())?;
            cx.tree_mut().delete(&path)?;
        }
    }
}
