//! Prints the measurements of a test. `cargo test -- --nocapture` shows them. No test checks them.

pub(crate) fn print_line(line: &str) {
    println!("{line}");
}
