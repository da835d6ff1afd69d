//! Compares rebalancers. All run on the same churn, and are compared by how much they move and how
//! well they balance.
//!
//! A [`Trace`] contains the changes of members and loads. The kernel asks the policy after each
//! change, and carries out the moves within a budget. Each plan is compared with a lower bound: the
//! fewest moves that lead from the same state to a placement that is as balanced. Besides the
//! standard policies, there are models of other systems.
//!
//! An author's component runs in the caller's plugin host ([`component`]).
//!
//! The results depend only on the options, including the seed.

mod bound;
mod component;
mod controller;
mod flow;
mod models;
pub(crate) mod plot;
mod report;
mod trace;

pub use component::component;
pub use controller::{Planner, run};
pub use models::{POLICIES, Policy};
pub use plot::draw;
pub use report::{HEADINGS, Measures};
pub use trace::{Churn, Options, TRACES, Trace};
