//! The tests of all standard plugins, in one program that is linked once.

#![cfg(test)]

mod policies;
mod recipes;
mod upgrades;
