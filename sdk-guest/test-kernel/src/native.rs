//! Calls recipes natively, on the view of a transaction.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use folkmoot_core::plugin::{
    CallResult, Discard, GuestCall, GuestOutcome, HOST_CALLS_MAX, InstanceKey,
    MIGRATION_HOST_CALLS_MAX, PluginRuntime, Rejection, TxnView,
};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall};
use folkmoot_proto::{Digest, LogTime};
use folkmoot_sdk::instance::Instance;
use folkmoot_sdk::operation::Outcome;

use crate::server::PluginHost;
use crate::view::{self, Host};

/// Configures a new instance.
///
/// # Errors
///
/// The recipe's rejection of the configuration.
pub fn configured(mut instance: Instance, configuration: &[u8]) -> Result<Instance, Rejection> {
    let accepted = instance.configure(configuration);
    accepted.map(|()| instance).map_err(view::rejection)
}

/// Makes a call to a configured instance. The rejection of an event is returned, although it is a
/// fault in the kernel.
///
/// # Errors
///
/// None: native code does not fault, but panics.
///
/// # Panics
///
/// If the recipe panics, or makes more host calls than the kernel allows.
pub fn call(instance: &Instance, call: GuestCall, view: &mut TxnView) -> CallResult {
    let context = view::context(view.context());
    let calls_max = match call.is_migration() {
        true => MIGRATION_HOST_CALLS_MAX,
        false => HOST_CALLS_MAX,
    };
    let mut host = Host::new(view, calls_max);
    let result = match call {
        GuestCall::Configure => Ok(GuestOutcome::Done),
        GuestCall::Invoke { operation, payload } => instance
            .invoke(&mut host, context, &operation, &payload)
            .map(outcome),
        GuestCall::Migrate { from_state_version } => instance
            .migrate(&mut host, context, from_state_version)
            .map(|()| GuestOutcome::Done),
        GuestCall::OnEvent { event } => instance
            .on_event(&mut host, context, view::event(event))
            .map(|()| GuestOutcome::Done),
    };
    Ok(result.map_err(view::rejection))
}

fn outcome(outcome: Outcome) -> GuestOutcome {
    match outcome {
        Outcome::Reply(reply) => GuestOutcome::Reply(reply),
        Outcome::Wait { deadline, memo } => GuestOutcome::Wait {
            deadline: deadline.map(|due| LogTime(due.0)),
            memo,
        },
    }
}

type MakeInstance = fn() -> Instance;

/// The recipes in native code that a server can run, by the digests of the components that represent
/// them. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Recipes(Rc<RefCell<BTreeMap<Digest, MakeInstance>>>);

impl Recipes {
    /// Adds a recipe. Returns the component that represents it.
    pub(crate) fn add(&self, make_instance: MakeInstance) -> Vec<u8> {
        let mut recipes = self.0.borrow_mut();
        // Two versions of a recipe can have the same name in Rust.
        let component = format!("native recipe {}", recipes.len()).into_bytes();
        recipes.insert(Digest::sha256(&component), make_instance);
        component
    }

    fn instance(&self, digest: Digest) -> Instance {
        match self.0.borrow().get(&digest) {
            Some(make_instance) => make_instance(),
            None => panic!("{digest} is not a native recipe"),
        }
    }
}

/// The plugin host of a server whose components are recipes in native code.
pub(crate) struct Native {
    recipes: Recipes,
    warm: Option<(InstanceKey, Instance)>,
}

impl Native {
    pub(crate) fn new(recipes: Recipes) -> Self {
        Self {
            recipes,
            warm: None,
        }
    }
}

impl PluginHost for Native {
    fn examine(&mut self, digest: Digest, _bytes: &[u8]) -> Result<String, String> {
        Ok(self.recipes.instance(digest).describe())
    }

    fn compile(&mut self, _digest: Digest, _bytes: &[u8]) {}

    fn ask_policy(&mut self, call: PolicyCall) -> PolicyAnswer {
        panic!("there are no policies in this server, but one is asked: {call:?}")
    }
}

impl PluginRuntime for Native {
    fn is_ready(&self, _digest: Digest) -> bool {
        true
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        guest_call: GuestCall,
        mut view: TxnView,
    ) -> (TxnView, CallResult) {
        let instance = match self.warm.take() {
            Some((warm, instance)) if warm == key => instance,
            _ => match configured(self.recipes.instance(key.digest), config) {
                Ok(instance) => instance,
                Err(rejection) => return (view, Ok(Err(rejection))),
            },
        };
        let event = match &guest_call {
            GuestCall::OnEvent { event } => Some(event.clone()),
            _ => None,
        };
        let result = call(&instance, guest_call, &mut view);
        if let (Some(event), Ok(Err(rejection))) = (event, &result) {
            panic!("the recipe must handle {event:?}, but rejects it: {rejection:?}");
        }
        // The writes of a rejected call are undone, but not the changes in memory (rule R14).
        if matches!(result, Ok(Ok(_))) || !view.wrote() {
            self.warm = Some((key, instance));
        }
        (view, result)
    }

    fn discard(&mut self, _which: Discard) {
        self.warm = None;
    }
}
