//! Tests the verdict on the histories of real runs, which are changed as a faulty broker would have
//! written them.

mod change;
mod forged;
mod legal;
mod search;
