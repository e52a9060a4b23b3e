//! Prints the measurements of a test. `cargo test -- --nocapture` shows them. No test checks them.

#[expect(clippy::print_stdout, reason = "the test harness captures it")]
pub(crate) fn print_line(line: &str) {
    println!("{line}");
}
