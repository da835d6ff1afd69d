//! Recipes without their type, for programs that run them natively.

use crate::context::{CallContext, Context};
use crate::description::Description;
use crate::event::Event;
use crate::host::HostCalls;
use crate::operation::{Operation, Outcome};
use crate::recipe::Recipe;
use crate::rejection::Rejection;

/// A native instance of a recipe. Like an instance in the cluster, it can be discarded at any time.
pub struct Instance(Box<dyn AnyRecipe>);

impl Instance {
    /// Creates an instance. Configure it before the first call.
    #[must_use]
    pub fn of<R: Recipe>() -> Self {
        Self(Box::new(Typed(R::default())))
    }

    /// Calls [`Recipe::describe`]. Returns JSON.
    #[must_use]
    pub fn describe(&self) -> String {
        self.0.describe().to_json()
    }

    /// Calls [`Recipe::configure`].
    ///
    /// # Errors
    ///
    /// The recipe's rejection.
    pub fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.0.configure(configuration)
    }

    /// Calls [`Recipe::invoke`].
    ///
    /// # Errors
    ///
    /// The recipe's rejection.
    pub fn invoke(
        &self,
        host: &mut dyn HostCalls,
        call: CallContext,
        operation: &str,
        payload: &[u8],
    ) -> Result<Outcome, Rejection> {
        let cx = &mut Context::new(host, call);
        let outcome = self.0.invoke(cx, Operation::new(operation, payload));
        outcome.map_err(|rejection| cx.explain(rejection))
    }

    /// Calls [`Recipe::on_event`].
    ///
    /// # Errors
    ///
    /// The recipe's rejection, which counts as a plugin fault.
    pub fn on_event(
        &self,
        host: &mut dyn HostCalls,
        call: CallContext,
        event: Event,
    ) -> Result<(), Rejection> {
        let cx = &mut Context::new(host, call);
        let handled = self.0.on_event(cx, event);
        handled.map_err(|rejection| cx.explain(rejection))
    }

    /// Calls [`Recipe::migrate`], or [`Recipe::migrate_back`] if `from_state_version` is the
    /// recipe's own.
    ///
    /// # Errors
    ///
    /// The recipe's rejection.
    pub fn migrate(
        &self,
        host: &mut dyn HostCalls,
        call: CallContext,
        from_state_version: u64,
    ) -> Result<(), Rejection> {
        let cx = &mut Context::new(host, call);
        let migrated = match from_state_version == self.0.describe().state_version {
            true => self.0.migrate_back(cx),
            false => self.0.migrate(cx, from_state_version),
        };
        migrated.map_err(|rejection| cx.explain(rejection))
    }
}

impl core::fmt::Debug for Instance {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Instance").finish_non_exhaustive()
    }
}

/// [`Recipe`] as an object-safe trait.
trait AnyRecipe {
    fn describe(&self) -> Description;
    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection>;
    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection>;
    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection>;
    fn migrate(&self, cx: &mut Context, from_state_version: u64) -> Result<(), Rejection>;
    fn migrate_back(&self, cx: &mut Context) -> Result<(), Rejection>;
}

struct Typed<R>(R);

impl<R: Recipe> AnyRecipe for Typed<R> {
    fn describe(&self) -> Description {
        R::describe()
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.0.configure(configuration)
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        self.0.invoke(cx, operation)
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.0.on_event(cx, event)
    }

    fn migrate(&self, cx: &mut Context, from_state_version: u64) -> Result<(), Rejection> {
        self.0.migrate(cx, from_state_version)
    }

    fn migrate_back(&self, cx: &mut Context) -> Result<(), Rejection> {
        self.0.migrate_back(cx)
    }
}
