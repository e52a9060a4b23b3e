//! Parses the names in `run --faults` and `crash-test --only`.

use std::fmt::Display;

use chronik_application::crash_test::Round;
use chronik_application::fault::RunFault;

pub(crate) fn fault_of_run(name: &str) -> Result<RunFault, String> {
    parse(name, &RunFault::all())
}

pub(crate) fn round_of_crash_test(name: &str) -> Result<Round, String> {
    match name.split_once(':') {
        Some((sweep, _)) => {
            let errors: Vec<_> = parse(sweep, &Round::all())?.with_each_error().collect();
            if errors.is_empty() {
                return Err(format!("the round {sweep} has no errors to choose from"));
            }
            parse(name, &errors)
        }
        None => parse(name, &Round::all()),
    }
}

fn parse<T: Copy + Display>(name: &str, offered: &[T]) -> Result<T, String> {
    if let Some(fault) = find(name, offered) {
        return Ok(fault);
    }
    if find(name, &RunFault::all()).is_some() {
        return Err("only `chronik-dev run --faults` injects this fault".into());
    }
    if find(name, &Round::all()).is_some() {
        return Err("only `chronik-dev crash-test` injects this fault".into());
    }
    let names: Vec<_> = offered.iter().map(ToString::to_string).collect();
    // The nearest name would often be that of a different fault.
    Err(format!("expected one of {}", names.join(", ")))
}

fn find<T: Copy + Display>(name: &str, faults: &[T]) -> Option<T> {
    faults
        .iter()
        .copied()
        .find(|fault| fault.to_string() == name)
}
