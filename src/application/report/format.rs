//! Formats the times and the numbers of a report.

use std::time::Duration;

use chronik_supervisor::traffic::Traffic;
use chronik_supervisor::{ClientEffect, ClientFault, DependencyFault, Fault, ServiceFault};

/// Formats a time as `3.10 s`.
pub fn format_seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Formats the time `at` for the report and names the last fault that began by then, if any. Example: `at 3.10 s,
/// after the service was killed`.
pub(crate) fn describe_time(traffic: &Traffic, at: Duration) -> String {
    let fault = traffic
        .faults
        .iter()
        .rfind(|fault| fault.began <= at)
        .map(|fault| {
            let has_ended = fault.ended.is_some_and(|ended| ended < at);
            let word = if has_ended || fault_clause(&fault.fault).is_some() {
                "after"
            } else {
                "during"
            };
            format!(", {word} {}", describe_fault(&fault.fault))
        });
    format!("at {}{}", format_seconds(at), fault.unwrap_or_default())
}

/// Describes a fault within a sentence: as a clause if it has one, and else by its name, as in `the fault 'kill node-1'`.
pub(crate) fn describe_fault(fault: &Fault) -> String {
    fault_clause(fault).unwrap_or_else(|| format!("the fault '{fault}'"))
}

/// What a fault did, such as `the service was killed`. `None` for a fault that users know by the command that injects it.
pub(crate) fn fault_clause(fault: &Fault) -> Option<String> {
    let held = match fault {
        Fault::Application(fault) => return Some(describe_service_fault(*fault)),
        Fault::Client(ClientFault { effect, .. }) => match effect {
            ClientEffect::HoldRequests(api) => format!("{api} requests"),
            ClientEffect::HoldResponses(api) => format!("{api} responses"),
            ClientEffect::HoldWrites(topic) => format!("produce requests for {topic}"),
            _ => return None,
        },
        Fault::Process(..) | Fault::Link(_) | Fault::Disk(..) => return None,
    };
    Some(format!("the test held back {held}"))
}

fn describe_service_fault(fault: ServiceFault) -> String {
    let clause = match fault {
        ServiceFault::Kill => "the service was killed",
        ServiceFault::Stop => "the service got SIGTERM",
        ServiceFault::Exit => "the service exited",
        ServiceFault::SecondInstance => "a second instance was started",
        ServiceFault::ExtraMember => "the test joined the consumer group",
        ServiceFault::Pause => "the service was paused",
        ServiceFault::Resume => "the service was resumed",
        ServiceFault::BadInput => "the test wrote a bad input",
        ServiceFault::ExpiredInput => "the test deleted unread inputs",
        ServiceFault::Dependency(port, fault) => return describe_dependency_fault(port, fault),
    };
    clause.to_owned()
}

fn describe_dependency_fault(port: u16, fault: DependencyFault) -> String {
    let server = format!("the dependency on port {port}");
    let request = |number| {
        format!(
            "a request to {server} (the {} for one input record)",
            ordinal(number)
        )
    };
    match fault {
        DependencyFault::HoldMessage(number) => format!("the test held back {}", request(number)),
        DependencyFault::HoldResponse(number) => {
            format!("the test held back the response to {}", request(number))
        }
        DependencyFault::FailMessage(number) => format!("the test dropped {}", request(number)),
        DependencyFault::LoseResponse(number) => {
            format!("the test dropped the response to {}", request(number))
        }
        DependencyFault::RejectStatement => format!("one request to {server} got an error"),
        DependencyFault::RejectRepeatedly => {
            format!("{server} began to fail each attempt of one statement")
        }
        DependencyFault::RejectAll => format!("all requests to {server} got errors"),
        DependencyFault::DeclineTls => format!("the test declined TLS to {server}"),
        DependencyFault::HoldAll => format!("the test held back all requests to {server}"),
        DependencyFault::Down => format!("{server} was cut off"),
        DependencyFault::Up => format!("{server} became reachable again"),
    }
}

fn ordinal(number: u32) -> String {
    let suffix = match number % 10 {
        _ if (11..=13).contains(&(number % 100)) => "th",
        1 => "st",
        2 => "nd",
        3 => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

/// Formats a sum without the rounding errors that fractions leave in its last digits.
pub(crate) fn format_amount(sum: f64) -> String {
    ((sum * 1e6).round() / 1e6 + 0.0).to_string()
}

/// Formats a number with thousands separators: `12,403`.
pub(crate) fn format_thousands(number: u64) -> String {
    indicatif::HumanCount(number).to_string()
}

/// A count with its noun: `1 record`, `12,403 records`.
pub fn format_count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", format_thousands(number))
}
