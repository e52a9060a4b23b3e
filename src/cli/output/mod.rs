//! The results and errors of commands, and how they are printed.

pub(super) mod advice;
pub(super) mod environment;
pub(super) mod outcome;
pub(super) mod printer;
pub(super) mod render;
