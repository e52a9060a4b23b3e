//! `verdict`: checks what the clients of a running cluster have done. `run` ends with the same check.

mod evidence;
mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_application::CheckError;
use chronik_application::finding::{Finding, FindingKind, Severity};
use chronik_application::report::{
    ApplicationReport, NOT_VISIBLE, application_html, application_junit,
};
use chronik_application::{Recording, VerdictOptions, verdict};
use chronik_model::rule::Rule;
use chronik_model::{defaults, parse_duration};
use chronik_report::{Conclusion, Explanation};
use chronik_supervisor::escape;
use serde_json::{Value, json};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::duration::millis;
use crate::cli::context::postgres::postgres_settings;
use crate::cli::context::runtime::block_on;
use crate::cli::output::environment;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome, error_of};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Style;
use crate::cli::output::render::explanation::{explanation_lines, labeled_rows};

const RECORDING: &str = "recording.msgpack";
/// The variable that has the database of a rule, unless the rule or `--dependency` names another.
pub(crate) const DATABASE_URL: &str = "DATABASE_URL";
const JUNIT: &str = "junit.xml";
/// Of the facts and the findings of a section.
const INDENT: &str = "    ";
pub(crate) const PAGE: &str = "report.html";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev verdict --expect 'orders -> invoices'",
    after_long_help = "\
Checks the requests that your clients have sent, and the rules of --expect. The cluster records those
requests only if it was started with --client-links. The verdict covers the time since that start.

With FILE, the command needs no cluster. It repeats the checks of an earlier test, from the file
that the test wrote with --report DIR: DIR/history.jsonl of `scenario`, or DIR/recording.msgpack of
`crash-test`, `run` or `verdict`.

Exit codes:
  0  no error was found
  1  an error was found
  2  usage error
  5  the cluster runs without --client-links, or FILE cannot be read
  6  no such cluster, or not running
  7  UNKNOWN: too little evidence, for example because no client produced or consumed

Examples:
  chronik-dev verdict --expect 'orders.id => invoices.order_id' --strict --report out
  chronik-dev verdict report/history.jsonl"
)]
pub(crate) struct Args {
    /// Check this file of a report again, instead of a cluster
    #[arg(conflicts_with_all = ["ClusterNameArgs", "VerdictArgs"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
    #[command(flatten)]
    verdict: VerdictArgs,
    /// For the test libraries: describe the cluster after a failed test, and write a report to this directory
    #[arg(long, value_name = "DIR", hide = true)]
    evidence: Option<PathBuf>,
    /// When that test began, in milliseconds since the Unix epoch
    #[arg(long, value_name = "MS", hide = true, default_value_t = 0)]
    since_ms: i64,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VerdictArgs {
    /// A rule that says where each input must arrive, such as 'orders -> invoices'; can be repeated
    ///
    /// A, B and C are topics. STORE is postgres:TABLE.COLUMN or exec:COMMAND.
    ///   'A -> B'                      each key of A is in B at least once
    ///   'A => B'                      each key of A is in B exactly once
    ///   'A -> B|C'                    each key of A is in B or in C
    ///   'A.id -> B.order_id'          compares these JSON fields instead of the keys
    ///   'A.id -> B.id in order'       records with the same key also keep their order
    ///   'A -> postgres:TABLE.COLUMN'  each key of A is in that column
    ///   'A -> exec:COMMAND'           each key of A is a line that the command prints
    ///   'count(A) == STORE'           the sum in STORE grows by one for each record
    ///   'sum(A.FIELD) == STORE'       the sum in STORE grows by FIELD for each record
    #[arg(
        long,
        verbatim_doc_comment,
        value_name = "RULE",
        allow_hyphen_values = true,
        help_heading = "Verdict"
    )]
    pub expect: Vec<Rule>,
    /// Count warnings as errors
    #[arg(long, help_heading = "Verdict")]
    strict: bool,
    /// Report these findings only as warnings, even with --strict. The verdict shows each name as "finding: NAME"
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        help_heading = "Verdict"
    )]
    pub allow: Vec<FindingKind>,
    /// How long to wait at most for your application to write its last outputs, before the rules are checked [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Verdict")]
    pub settle: Option<Duration>,
    /// Write report.html and junit.xml to this directory, and a recording that `verdict FILE` can check again
    #[arg(long, value_name = "DIR", help_heading = "Verdict")]
    pub report: Option<PathBuf>,
}

impl VerdictArgs {
    /// Whether the user passed any of `--strict`, `--settle`, `--report`, `--expect` and `--allow`.
    pub(crate) fn any_given(&self) -> bool {
        self.strict
            || self.settle.is_some()
            || self.report.is_some()
            || !self.expect.is_empty()
            || !self.allow.is_empty()
    }

    pub(crate) fn remove_old_report(&self) -> Result<(), Failure> {
        remove_old_report(self.report.as_deref(), &[JUNIT, PAGE, RECORDING])
    }

    pub(crate) fn options(&self) -> VerdictOptions {
        VerdictOptions {
            rules: self.expect.clone(),
            strict: self.strict,
            allowed: self.allow.clone(),
            settle: self.settle.unwrap_or(defaults::SETTLE),
            postgres: postgres_settings([DATABASE_URL], environment::variable),
            ..VerdictOptions::default()
        }
    }
}

/// Checks the traffic that a cluster has recorded, or the file of a report. Fails if the cluster is not running or
/// records no traffic, or if its topics or the file cannot be read.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    if let Some(path) = &args.file {
        return file::check(printer, path);
    }
    if let Some(directory) = &args.evidence {
        let cluster = args.cluster.choose(printer)?;
        let evidence =
            evidence::collect(&cluster, args.verdict.options(), directory, args.since_ms);
        return block_on(evidence);
    }
    args.verdict.remove_old_report()?;
    let report = block_on(check(
        &args.cluster.choose(printer)?,
        &args.verdict.options(),
    ))?;
    outcome(printer, &report, args.verdict.report.as_deref())
}

/// Removes the files that a command will write to the directory of `--report`. It calls this before anything that
/// can fail, so that an earlier command's pass does not remain.
pub(crate) fn remove_old_report(directory: Option<&Path>, names: &[&str]) -> Result<(), Failure> {
    names
        .iter()
        .filter_map(|name| Some(directory?.join(name)))
        .filter(|file| file.is_file())
        .try_for_each(|file| {
            std::fs::remove_file(&file).map_err(|source| {
                Failure::system(format!("cannot remove the old {}", file.display()), &source)
            })
        })
}

/// Renames the files of a report that has passed, so that no script takes them for the result of a test that then fails to
/// start. Any other report stays.
pub(crate) fn set_old_pass_aside(directory: &Path) -> Result<(), Failure> {
    let junit = std::fs::read_to_string(directory.join(JUNIT)).unwrap_or_default();
    if junit.contains("<failure") || junit.contains("<error") {
        return Ok(());
    }
    [JUNIT, PAGE, RECORDING].iter().try_for_each(|name| {
        let file = directory.join(name);
        set_aside(&file).map_err(|source| {
            Failure::system(format!("cannot rename the old {}", file.display()), &source)
        })
    })
}

/// Adds `.old` to the name of a file, if it exists.
pub(crate) fn set_aside(file: &Path) -> std::io::Result<()> {
    std::fs::rename(file, file.with_added_extension("old"))
        .or_else(|error| if file.exists() { Err(error) } else { Ok(()) })
}

/// Checks the recorded client traffic for problems in the user's application, and returns the report. Fails if the
/// cluster is not running or records no traffic, or its topics cannot be read.
pub(crate) async fn check(
    cluster: &Cluster,
    options: &VerdictOptions,
) -> Result<ApplicationReport, Failure> {
    let report = verdict(&cluster.connect().await?, &cluster.spec()?, options).await;
    report.map_err(|error| match error {
        CheckError::Control(error) => error.into(),
        CheckError::Reset => Failure::new(Exit::Unknown, FailureCode::Unknown, error.to_string())
            .hint("run your application again, and reset the cluster only after the verdict"),
        other => {
            Failure::new(Exit::Unknown, FailureCode::Unknown, other.to_string()).hint(format!(
                "{} shows what is not healed",
                cluster.command_line("status")
            ))
        }
    })
}

/// Converts the report of an application test into the command's output and exit code. If `directory` is set, also
/// writes the HTML report, JUnit file and traffic recording there. Fails if the test has passed and one of them cannot
/// be written. Any other conclusion keeps its exit code, and has the write error as a warning.
pub(crate) fn outcome(
    printer: &Printer,
    report: &ApplicationReport,
    directory: Option<&Path>,
) -> CommandResult {
    let written = directory
        .map(|directory| write_report(report, directory))
        .transpose();
    let page = written.as_ref().ok().and_then(Option::as_deref);
    let text = text(report, page, printer.stdout);
    let mut outcome = Outcome::new(data(report, page, &text)).with_text(text);
    match written {
        Ok(_) => {}
        Err(failure) if report.conclusion() == Conclusion::Pass => {
            return Err(failure.fact("the test itself has passed"));
        }
        Err(failure) => outcome.warnings.push(failure.message),
    }
    let Some((exit, code)) = error_of(report.conclusion(), FailureCode::ApplicationFailed) else {
        return Ok(outcome);
    };
    let headline = report.headline().unwrap_or_default();
    Ok(outcome.with_error(Failure::new(exit, code, headline)))
}

/// Returns the path of the HTML page. After an error, none of the report's files is left.
pub(crate) fn write_report(
    report: &ApplicationReport,
    directory: &Path,
) -> Result<String, Failure> {
    let page = directory.join(PAGE);
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| replace(&page, application_html(report).as_bytes()))
        .and_then(|()| replace(&directory.join(JUNIT), application_junit(report).as_bytes()))
        .and_then(|()| replace(&directory.join(RECORDING), &report.recording.encode()));
    if let Err(source) = written {
        // The first error is the one to report.
        drop(remove_old_report(
            Some(directory),
            &[PAGE, JUNIT, RECORDING],
        ));
        let action = format!("cannot write the report in {}", directory.display());
        return Err(Failure::system(action, &source).hint("choose another directory with --report"));
    }
    Ok(page.display().to_string())
}

/// A kill leaves either the old content or the new one.
fn replace(file: &Path, content: &[u8]) -> std::io::Result<()> {
    let new = file.with_added_extension("new");
    std::fs::write(&new, content)
        .and_then(|()| std::fs::rename(&new, file))
        .inspect_err(|_| drop(std::fs::remove_file(&new)))
}

fn data(report: &ApplicationReport, page: Option<&str>, text: &str) -> Value {
    let faults = report.recording.traffic.faults.iter().map(|fault| {
        json!({
            "id": fault.id,
            "fault": fault.fault.to_string(),
            "began_ms": millis(fault.began),
            "ended_ms": fault.ended.map(millis),
            "election_ms": fault.election.map(millis),
        })
    });
    let crash_test = report.recording.crash_test.as_ref();
    let not_run = crash_test.iter().flat_map(|test| &test.not_run);
    let rounds = crash_test
        .iter()
        .flat_map(|test| &test.rounds)
        .map(|result| {
            json!({
                "round": result.round.to_string(),
                "fault": result.fault.map(|fault| fault.to_string()),
                "result": result.status.name(),
                "reason": result.status.reason(),
                "took_ms": millis(result.took),
            })
        });
    json!({
        "verdict": report.conclusion().name(),
        "broker": report.recording.broker,
        "clients": report.clients.iter().filter(|client| client.is_active()).collect::<Vec<_>>(),
        "rules": report.rules,
        "rounds": rounds.collect::<Value>(),
        "not_run": not_run.map(ToString::to_string).collect::<Value>(),
        "skipped": crash_test.map_or_default(|test| test.choice.skip.iter().map(ToString::to_string).collect::<Vec<_>>()),
        "partial": report.is_partial_pass(),
        "repeat": crash_test.map(|test| &test.repeat),
        "findings": report.findings,
        "explanation": report.explanation(),
        "faults": faults.collect::<Value>(),
        "not_visible": NOT_VISIBLE,
        "report": page,
        "text": console::strip_ansi_codes(text),
    })
}

/// Names and keys come from clients, so their control characters are escaped.
fn text(report: &ApplicationReport, page: Option<&str>, style: Style) -> String {
    let mut lines = vec![style.magenta("YOUR APPLICATION")];
    let mut shown = Vec::new();
    for section in report.sections() {
        lines.push(format!("  {}", style.bold(&escape(&section.title))));
        for (label, text) in &section.facts {
            let rows = labeled_rows(label, text, INDENT, style);
            lines.extend(
                rows.iter()
                    .map(|row| format!("{INDENT}{}{}", row.label, row.text)),
            );
        }
        for finding in section.findings {
            lines.extend(finding_lines(finding, &mut shown, style));
        }
        // A command is never wrapped, so that it can be copied.
        lines.extend(
            section
                .repeat
                .map(|command| format!("    {:<10} {}", "repeat", escape(&command))),
        );
    }
    // The HTML report of `crash-test` has the limits that hold for every service.
    if report.recording.crash_test.is_none() {
        let blind_spot = NOT_VISIBLE[usize::from(!report.rules.is_empty())];
        lines.push(style.dim(&format!("  this verdict cannot see {blind_spot}")));
    }
    let word = match report.conclusion() {
        Conclusion::Pass if report.is_partial_pass() => style.yellow("PASS, BUT NOT FULLY TESTED"),
        Conclusion::Pass => style.green("PASS"),
        Conclusion::Fail => style.red("FAIL"),
        other => style.yellow(&other.uppercase_name()),
    };
    let limits = limits(report);
    let word = if limits.is_empty() {
        word
    } else {
        format!("{word}   {}", limits.join("; "))
    };
    lines.push(page.map_or(word.clone(), |page| format!("{word}   {page}")));
    lines.join("\n")
}

/// A finding that decides the verdict has its explanation, unless an earlier finding has shown the same cause and fix.
fn finding_lines<'a>(
    finding: &'a Finding,
    shown: &mut Vec<&'a Explanation>,
    style: Style,
) -> Vec<String> {
    let paint = |label: &str| match finding.severity {
        Severity::Error => style.red(label),
        _ => style.yellow(label),
    };
    let mut lines: Vec<_> =
        labeled_rows(finding.severity.label(), &finding.headline(), INDENT, style)
            .iter()
            .map(|row| format!("{INDENT}{}{}", paint(&row.label), row.text))
            .collect();
    let explanation = finding
        .explanation
        .as_ref()
        .filter(|_| finding.severity <= Severity::Unknown);
    if let Some(new) = explanation {
        if shown
            .iter()
            .any(|old| old.cause == new.cause && old.fix == new.fix)
        {
            lines.push(format!(
                "{INDENT}cause      the same as above; the HTML report has the steps"
            ));
        } else {
            shown.push(new);
            lines.extend(explanation_lines(new, INDENT, style));
        }
    }
    lines.extend(
        finding
            .details
            .iter()
            .map(|detail| format!("      {}", escape(detail))),
    );
    lines
}

/// What a reader of the last line would otherwise take for checked.
fn limits(report: &ApplicationReport) -> Vec<String> {
    let mut limits = Vec::new();
    if report.recording.traffic.resets > 0 {
        limits.push("only the time since the last reset was checked");
    }
    if report.has(FindingKind::DeletedTopic) {
        limits.push("some records in deleted topics were not checked");
    }
    if report.has(FindingKind::NotChecked) && report.rules.is_empty() {
        limits.push("processing was not checked: see --expect");
    }
    let limits = limits.into_iter().map(String::from);
    limits.chain(report.exceptions()).collect()
}

/// Returns the default directory for the report of the `verdict` command. It is `report`, or `chronik-report` if
/// writing to `report` would overwrite one of the user's files.
pub(crate) fn default_directory() -> &'static Path {
    let directory = Path::new("report");
    if has_report(directory)
        || [PAGE, JUNIT]
            .iter()
            .all(|file| !directory.join(file).exists())
    {
        directory
    } else {
        Path::new("chronik-report")
    }
}

/// Whether `directory` has the report of an earlier `run` or `verdict`, as opposed to that of a crash test.
pub(crate) fn has_report_of_run(directory: &Path) -> bool {
    let recording = || Recording::decode(&std::fs::read(directory.join(RECORDING)).ok()?);
    has_report(directory) && recording().is_some_and(|recording| recording.crash_test.is_none())
}

/// Whether `directory` has the report of an earlier verdict, and no other program has replaced its JUnit file.
fn has_report(directory: &Path) -> bool {
    let page = std::fs::read_to_string(directory.join(PAGE));
    let junit = std::fs::read_to_string(directory.join(JUNIT)).ok();
    page.is_ok_and(|html| html.contains("chronik-dev verdict</title>"))
        && junit.is_none_or(|xml| xml.contains(r#"name="chronik-dev verdict""#))
}
