//! A stock of items. `add` puts items in, and `take` takes them out, if there are enough.

use folkmoot_sdk::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The node below the mount that holds the number of items. Clients can read and watch it.
const STOCK: &str = "stock";

/// The recipe. It keeps its state in the tree, never in this struct.
#[derive(Debug, Default)]
pub struct Stock;

/// The arguments of both operations. Callers in Rust can use this type too.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Items {
    pub amount: u64,
}

impl Recipe for Stock {
    fn describe() -> Description {
        Description::new(env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"))
            .operation("add", "Adds `amount`, and replies with the new stock.")
            .takes(schema::<Items>())
            .replies(schema::<u64>())
            .operation("take", "Takes `amount`, and replies with the new stock.")
            .takes(schema::<Items>())
            .replies(schema::<u64>())
            .rejects("too-few")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let stock = cx.tree().read_u64(STOCK)?;
        let Items { amount } = operation.arguments()?;
        let stock = match operation.name() {
            "add" => stock.saturating_add(amount),
            "take" if amount > stock => {
                let message = format!("{amount} are wanted, but the stock is {stock}");
                return Err(Rejection::new("too-few", message));
            }
            "take" => stock - amount,
            _ => return Err(operation.unknown()),
        };
        cx.tree_mut().write_u64(STOCK, stock)?;
        Outcome::reply(&stock)
    }
}

folkmoot_sdk::export!(Stock);

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    #[test]
    fn items_are_taken_only_if_there_are_enough() {
        let mut mount = Mount::of::<Stock>();
        let session = mount.open_session();
        assert_eq!(mount.call(session, "add", json!({"amount": 5})), json!(5));
        assert_eq!(mount.call(session, "take", json!({"amount": 3})), json!(2));
        let rejection = mount.call_rejected(session, "take", json!({"amount": 3}));
        assert_eq!(rejection.code, "too-few");
        assert_eq!(mount.node(STOCK).expect("a node").data, b"2");
    }
}
