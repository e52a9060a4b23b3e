//! The parts that the reports of scenarios and of applications share: the conclusion, the explanation of a failure, the
//! JUnit file, and the frame of the HTML report.
//!
//! This crate may use `model` and the crates below it. It checks nothing and does no I/O.

mod conclusion;
mod diagram;
mod explanation;
pub mod junit;
mod page;
mod text_page;

pub use conclusion::Conclusion;
pub use explanation::{ClientFix, Explanation, Mark, Participant, Role, Row, Step};
pub use page::{Page, badge};
pub use text_page::text_page;
