//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod budget;
mod callers;
mod capabilities;
mod components;
mod examine;
mod execution;
mod hostile;
mod hostile_plans;
mod leftovers;
mod nested;
mod policies;
mod schemas;
mod standard_plugins;
mod support;
