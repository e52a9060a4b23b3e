//! Turns the results of commands into text or JSON, and prints them.

pub(crate) mod clock;
mod document;
pub(crate) mod explanation;
pub(crate) mod hits;
pub(crate) mod judgment;
pub(crate) mod progress;
mod style;
pub(crate) mod summary;
mod table;
pub(crate) mod tables;
pub(crate) mod usage;

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
pub(crate) use style::{ColorChoice, Style, Tone};
pub(crate) use table::Table;

use super::outcome::{CommandResult, Failure, FailureCode, Outcome};
use super::printer::{Format, Printer};

const SCHEMA_VERSION: u32 = 1;

/// A count with its noun: `1 node`, `3 nodes`.
pub(crate) fn format_count(count: u64, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

/// Converts `data` to a JSON value. Panics if it cannot be serialized.
pub(crate) fn to_json<T: Serialize>(data: &T) -> Value {
    serde_json::to_value(data).expect("plain data has a JSON form")
}

/// Serializes `data` to JSON text. Panics if it cannot be serialized.
pub(crate) fn to_raw_json<T: Serialize>(data: &T) -> Box<RawValue> {
    serde_json::value::to_raw_value(data).expect("plain data has a JSON form")
}

/// Prints the result of a command and returns its exit code.
pub(crate) fn print_result(printer: &Printer, result: CommandResult) -> u8 {
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(failure) => return fail(printer, &failure),
    };
    match print(printer, &outcome) {
        // Incomplete output is an error, even if the command itself was successful.
        Err(failure) if failure.code != FailureCode::StdoutClosed => {
            printer.warn(text_of(&failure, printer.stderr));
            failure.exit.code()
        }
        _ => outcome.exit.code(),
    }
}

fn print(printer: &Printer, outcome: &Outcome) -> Result<(), Failure> {
    if outcome.printed {
        return Ok(());
    }
    if printer.format == Format::Json {
        return Printer::raw(&envelope(&printer.command, outcome));
    }
    for warning in &outcome.warnings {
        printer.warn(format!("{} {warning}", printer.stderr.yellow("warning:")));
    }
    if outcome.text.is_empty() {
        return Ok(());
    }
    Printer::raw(&outcome.text)
}

fn fail(printer: &Printer, failure: &Failure) -> u8 {
    match printer.format {
        _ if failure.code == FailureCode::StdoutClosed => {}
        Format::Json => drop(Printer::raw(&envelope_of(&printer.command, failure))),
        Format::Text => printer.warn(text_of(failure, printer.stderr)),
    }
    failure.exit.code()
}

/// Formats a command's result as the JSON object that `--json` prints. The object can hold both data and an error, for
/// example after a failed check.
pub(crate) fn envelope(command: &str, outcome: &Outcome) -> String {
    let error = outcome.error.as_deref();
    let exact = outcome.exact.clone();
    let envelope = Envelope {
        command,
        data: exact.unwrap_or_else(|| to_raw_json(&outcome.data)),
        error: error.map(error_of),
        schema_version: SCHEMA_VERSION,
        status: if error.is_some() { "error" } else { "ok" },
        warnings: &outcome.warnings,
    };
    to_raw_json(&envelope).get().to_owned()
}

fn envelope_of(command: &str, failure: &Failure) -> String {
    let envelope = Envelope {
        command,
        data: to_raw_json(&failure.data),
        error: Some(error_of(failure)),
        schema_version: SCHEMA_VERSION,
        status: "error",
        warnings: &[],
    };
    to_raw_json(&envelope).get().to_owned()
}

/// The JSON object that every command prints with `--json`.
#[derive(Serialize)]
struct Envelope<'a> {
    command: &'a str,
    data: Box<RawValue>,
    error: Option<Value>,
    schema_version: u32,
    status: &'a str,
    warnings: &'a [String],
}

fn error_of(failure: &Failure) -> Value {
    let message = std::iter::once(&failure.message).chain(&failure.facts);
    json!({
        "code": failure.code,
        "message": message.cloned().collect::<Vec<_>>().join("\n"),
        "hints": failure.hints,
        "details": failure.details,
    })
}

/// Formats a failure: `error: ...`, then the facts, indented, then `hint: ...`.
fn text_of(failure: &Failure, style: Style) -> String {
    let mut lines = vec![format!("{} {}", style.red("error:"), failure.message)];
    lines.extend(failure.facts.iter().map(|fact| format!("  {fact}")));
    let hints = failure.hints.iter();
    lines.extend(hints.map(|hint| format!("{} {hint}", style.cyan("hint:"))));
    lines.join("\n")
}

/// The texts of the first ten items, followed by a text such as `2990 more` for the others.
pub(crate) fn first_few(items: &[impl ToString]) -> Vec<String> {
    let (shown, others) = items.split_at(items.len().min(10));
    let more = (!others.is_empty()).then(|| format!("{} more", others.len()));
    shown.iter().map(ToString::to_string).chain(more).collect()
}

/// `0 B`, `1.5 kB`, `43.0 MB`.
pub(crate) fn format_bytes(bytes: f64) -> String {
    let units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.1} {unit}", bytes / size),
        None => format!("{bytes:.0} B"),
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::closest_match;

    use super::super::outcome::Exit;
    use super::*;

    fn failure() -> Failure {
        Failure::new(
            Exit::NotReady,
            FailureCode::NotReady,
            "node-2 did not become ready within 30s",
        )
        .fact("last status: raft bound, no leader known (term 4)")
        .hint("chronik-dev logs node-2 --errors")
    }

    #[test]
    fn a_mistyped_name_gets_a_suggestion_only_if_a_known_name_is_similar() {
        let names = ["orders", "payments"];
        assert_eq!(closest_match("oders", names.into_iter()), Some("orders"));
        assert_eq!(
            closest_match("payment", names.into_iter()),
            Some("payments")
        );
        assert_eq!(closest_match("logs", names.into_iter()), None);
    }

    #[test]
    fn a_cli_error_is_printed_with_its_detail_lines_and_hints() {
        assert_eq!(
            text_of(&failure(), Style::plain()),
            "error: node-2 did not become ready within 30s\n  \
             last status: raft bound, no leader known (term 4)\n\
             hint: chronik-dev logs node-2 --errors"
        );
    }

    #[test]
    fn the_json_output_of_a_command_has_status_data_and_error_fields() {
        let envelope = envelope_of("up", &failure());
        let envelope: Value = serde_json::from_str(&envelope).unwrap();
        assert_eq!(envelope["status"], "error");
        assert_eq!(envelope["error"]["code"], "NOT_READY");
        assert_eq!(envelope["data"], Value::Null);
        let envelope = super::envelope("ls", &Outcome::new(json!([])));
        assert_eq!(
            envelope,
            r#"{"command":"ls","data":[],"error":null,"schema_version":1,"status":"ok","warnings":[]}"#
        );
    }

    #[test]
    fn the_json_output_of_a_failed_command_can_contain_both_data_and_an_error() {
        let outcome = Outcome::new(json!({"verdict": "fail"})).with_error(failure());
        assert_eq!(outcome.exit, Exit::NotReady);
        let envelope = super::envelope("verdict", &outcome);
        let envelope: Value = serde_json::from_str(&envelope).unwrap();
        assert_eq!(envelope["status"], "error");
        assert_eq!(envelope["data"]["verdict"], "fail");
        assert_eq!(envelope["error"]["code"], "NOT_READY");
    }
}
