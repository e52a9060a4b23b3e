//! The parts that the reports of scenarios and of applications share: the conclusion, the JUnit file, and the frame of
//! the HTML report.
//!
//! This crate may use `model` and the crates below it. It checks nothing and does no I/O.

mod axis;
mod conclusion;
pub mod junit;
mod page;

pub use axis::{Axis, LEFT, LETTER, RIGHT, round_step, shorten_to_fit, svg_number};
pub use conclusion::Conclusion;
pub use page::{Page, badge};
