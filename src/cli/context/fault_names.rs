//! Parses the names in `run --faults` and `crash-test --only`.

use chronik_application::fault::ApplicationFault;

pub(crate) fn fault_of_run(name: &str) -> Result<ApplicationFault, String> {
    parse(name, &ApplicationFault::of_run())
}

pub(crate) fn round_of_crash_test(name: &str) -> Result<ApplicationFault, String> {
    parse(name, &ApplicationFault::of_crash_test())
}

fn parse(name: &str, offered: &[ApplicationFault]) -> Result<ApplicationFault, String> {
    let is_named = |fault: &ApplicationFault| fault.to_string() == name;
    if let Some(fault) = offered.iter().copied().find(is_named) {
        return Ok(fault);
    }
    if ApplicationFault::of_run().iter().any(is_named) {
        return Err("only `chronik-dev run --faults` injects this fault".into());
    }
    if ApplicationFault::of_crash_test().iter().any(is_named) {
        return Err("only `chronik-dev crash-test` injects this fault".into());
    }
    let names: Vec<_> = offered.iter().map(ToString::to_string).collect();
    // The nearest name would often be that of a different fault.
    Err(format!("expected one of {}", names.join(", ")))
}
