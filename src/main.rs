//! The `chronik-dev` binary: arguments and printing. It may use every other crate of the workspace.
//!
//! ARCHITECTURE.md draws the crates.

mod cli;

fn main() -> std::process::ExitCode {
    cli::main()
}
