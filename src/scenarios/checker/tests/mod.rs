//! Tests of the checker: it accepts correct histories of any shape, it finds every mutation, and it
//! agrees with a naive checker on random histories.

mod generator;
pub(crate) mod history_builder;
mod mutation;
mod naive;
mod naive_transactions;
mod progress;
mod random_change;
mod spoil;
mod spoil_search;
mod transactions;
mod verdicts;
