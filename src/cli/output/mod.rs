//! The results and errors of commands, and how they are printed.

pub mod advice;
pub mod environment;
pub mod outcome;
pub mod printer;
pub mod render;
