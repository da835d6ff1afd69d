//! Writes the library's warnings and errors as events.

use std::fmt::{Debug, Write as _};

use serde_json::json;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use super::emit;

pub(super) fn report() {
    let library = Targets::new().with_target("folkmoot_client", Level::WARN);
    let registry = tracing_subscriber::registry();
    registry.with(library).with(Events).init();
}

struct Events;

impl<S: Subscriber> Layer<S> for Events {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut message = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = write!(message, "{field}={value:?} ");
        });
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            _ => "warning",
        };
        emit(&json!({"event": "log", "level": level, "message": message}));
    }
}
