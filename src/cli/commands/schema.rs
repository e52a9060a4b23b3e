//! `schema`: lists and shows the schemas of the Schema Registry.

use chronik_model::closest_match;
use chronik_registry::client::RegistryClient;
use chronik_registry::schema::{Format, Reference};
use chronik_supervisor::escape;
use serde::{Deserialize, Serialize};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::Target;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{Table, to_json};

const EXIT_CODES: &str = "\
Exit codes:
  0  ok
  2  usage error
  5  no such subject or version, or the cluster has no Schema Registry
  6  no such cluster, or not running";
const LIST_EXAMPLE: &str = "Example:\n  chronik-dev schema list";
const SHOW_EXAMPLE: &str = "Example:\n  chronik-dev schema show orders-value --version 1";

#[derive(Debug, clap::Args)]
#[command(after_help = SHOW_EXAMPLE, after_long_help = format!("{EXIT_CODES}\n\n{SHOW_EXAMPLE}"))]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List all subjects with their latest version
    #[command(alias = "ls", after_help = LIST_EXAMPLE, after_long_help = format!("{EXIT_CODES}\n\n{LIST_EXAMPLE}"))]
    List(ClusterNameArgs),
    /// Print the schema of a subject
    #[command(aliases = ["get", "describe"], disable_version_flag = true)]
    #[command(after_help = SHOW_EXAMPLE, after_long_help = format!("{EXIT_CODES}\n\n{SHOW_EXAMPLE}"))]
    Show(ShowArgs),
}

#[derive(Debug, clap::Args)]
struct ShowArgs {
    /// Subject, or a topic for its subject TOPIC-value
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: String,
    /// Version of the subject
    #[arg(long = "version", alias = "schema-version", value_name = "N", default_value = "latest", value_parser = version_number)]
    number: i32,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

fn version_number(text: &str) -> Result<i32, &'static str> {
    match text.parse() {
        Ok(number @ 1..) => Ok(number),
        _ if text == "latest" => Ok(Reference::LATEST),
        _ => Err("expected latest, or a number from 1"),
    }
}

/// The registry's response, and the JSON output.
#[derive(Deserialize, Serialize)]
struct SubjectVersion {
    subject: String,
    version: i32,
    /// The number in each record that has this schema.
    id: i32,
    #[serde(default, rename(deserialize = "schemaType"))]
    format: Format,
    /// The text that the registry has stored.
    schema: String,
    #[serde(default)]
    references: Vec<Reference>,
}

/// Lists or shows schemas. Fails if the cluster is not running or has no registry, or the schema does not exist.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        match &args.action {
            Action::List(cluster) => list(printer, &cluster.choose(printer)?).await,
            Action::Show(args) => show(printer, args).await,
        }
    })
}

async fn list(printer: &Printer, cluster: &Cluster) -> CommandResult {
    let registry = registry_of(cluster).await?;
    let latest: Vec<SubjectVersion> = registry
        .get("/schemas?latestOnly=true")
        .await?
        .unwrap_or_default();
    let outcome = Outcome::new(to_json(&latest));
    if latest.is_empty() {
        printer.print_progress(
            "no schemas; clients register them, or [schemas.SUBJECT] in chronik.toml",
        );
        return Ok(outcome);
    }
    let mut table = Table::new(&["SUBJECT", "VERSION", "ID", "FORMAT"]);
    for row in latest {
        table.add_row([
            escape(&row.subject),
            row.version.to_string(),
            row.id.to_string(),
            format_name(row.format).to_owned(),
        ]);
    }
    Ok(outcome.with_text(table.text()))
}

/// Only the schema goes to stdout, so that it can be saved as a file.
async fn show(printer: &Printer, args: &ShowArgs) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let registry = registry_of(&cluster).await?;
    let subject = find_subject(&registry, &cluster, &args.subject).await?;
    let found = find_version(&registry, &subject, args.number).await?;
    printer.print_progress(format!(
        "{}: version {}, id {}, {}",
        escape(&subject),
        found.version,
        found.id,
        format_name(found.format)
    ));
    for reference in &found.references {
        printer.print_progress(escape(&format!(
            "{} is version {} of {}",
            reference.name, reference.version, reference.subject
        )));
    }
    let lines: Vec<String> = found.schema.lines().map(escape).collect();
    Ok(Outcome::new(to_json(&found)).with_text(lines.join("\n")))
}

async fn find_subject(
    registry: &RegistryClient,
    cluster: &Cluster,
    name: &str,
) -> Result<String, Failure> {
    let subjects: Vec<String> = registry.get("/subjects").await?.unwrap_or_default();
    [name.to_owned(), format!("{name}-value")]
        .into_iter()
        .find(|subject| subjects.contains(subject))
        .ok_or_else(|| {
            let failure = no_schema(format!("there is no subject {name:?}"));
            closest_match(name, subjects.iter().map(String::as_str))
                .map(|similar| format!("did you mean {}?", escape(similar)))
                .into_iter()
                .fold(failure, Failure::hint)
                .hint(cluster.command_line("schema list"))
        })
}

async fn find_version(
    registry: &RegistryClient,
    subject: &str,
    number: i32,
) -> Result<SubjectVersion, Failure> {
    let encoded: String = form_urlencoded::byte_serialize(subject.as_bytes()).collect();
    // `byte_serialize` writes a space as `+`, but in a URL path `+` is a plus sign.
    let path = format!("/subjects/{}/versions", encoded.replace('+', "%20"));
    if let Some(found) = registry.get(&format!("{path}/{number}")).await? {
        return Ok(found);
    }
    let versions: Vec<i32> = registry.get(&path).await?.unwrap_or_default();
    Err(
        no_schema(format!("subject {subject:?} has no version {number}"))
            .hint(format!("choose --version from {versions:?}")),
    )
}

async fn registry_of(cluster: &Cluster) -> Result<RegistryClient, Failure> {
    if let Some(registry) = Target::from_cluster(cluster.clone()).await?.registry {
        return Ok(registry);
    }
    let hint = if cluster.spec()?.ephemeral {
        // `down` would delete its data.
        String::from("add --schema-registry to the command that starts this temporary cluster")
    } else {
        let down = cluster.command_line("down");
        let up = cluster.command_line("up -d --schema-registry");
        format!("{down}, then {up} starts one and keeps the data")
    };
    let message = format!("cluster {:?} has no Schema Registry", cluster.name.as_str());
    Err(Failure::new(Exit::Precondition, FailureCode::RegistryOff, message).hint(hint))
}

fn no_schema(message: String) -> Failure {
    Failure::new(Exit::Precondition, FailureCode::NoSchema, message)
}

fn format_name(format: Format) -> &'static str {
    match format {
        Format::Avro => "Avro",
        Format::Protobuf => "Protobuf",
        Format::Json => "JSON Schema",
    }
}
