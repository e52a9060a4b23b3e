//! `search TOPIC QUERY`: prints search hits as a table.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::http;
use chronik_supervisor::{ClusterStatus, escape};
use serde_json::{Value, json};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::Target;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::format_count;
use crate::cli::output::render::hits::{self, SearchResponse};

/// How long the supervisor may read. It then returns the hits so far.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(2);
/// The supervisor may also wait for a free thread, and it reads the hits again after the search.
const RESPONSE_TIMEOUT: Duration = SEARCH_TIMEOUT.saturating_mul(3);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev search orders 'status:failed AND amount:>100'",
    after_long_help = "Search reads the whole topic as a read_committed consumer does, and decodes records that have a schema. The newest hits come first.\n\n\
The query has the syntax of Elasticsearch's query_string: words, \"phrases\", AND, OR, NOT, \
field:word, field:[1 TO 5], field:>5, word*, /regex/ and _exists_:field. A field is a field of the JSON value, or one of \
_key, _partition, _offset, _timestamp and _headers.NAME. A value that is not JSON is searched as the field `message`. Without a query, every record is a hit.\n\n\
TOPIC can be several names separated by commas, or a pattern such as 'logs-*'.\n\n\
Matches are shown in bold. If color is off, they are shown between « and ».\n\n\
Exit codes:\n  0  ok, with or without hits\n  2  usage error, or invalid query\n  3  no partition answered in time\n  \
5  no such topic, or search is off\n  6  no such cluster, or not running\n\n\
Example:\n  chronik-dev search 'logs-*' 'level:error AND _timestamp:>now-1h' --sort duration:desc"
)]
pub(crate) struct Args {
    /// Topic name, several names separated by commas, or a pattern
    topic: String,
    /// Search query; without it, every record is a hit
    #[arg(allow_hyphen_values = true)]
    query: Option<String>,
    /// Number of hits to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    size: u32,
    /// Sort by a field, such as amount:desc [default: newest first]
    #[arg(long, value_name = "FIELD[:asc|desc]")]
    sort: Option<String>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Searches a topic. Fails if no node responds, or the query is rejected.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let answer = block_on(ask(args, &cluster))?;
    let found: SearchResponse = serde_json::from_slice(&answer).map_err(|_| foreign_server())?;
    printer.print_progress(summary(&found));
    let text = hits::table(&found.hits.hits, &args.topic, printer.stdout);
    let outcome = Outcome::from_raw_json(found.to_json(&args.topic, args.query.as_deref()));
    Ok(outcome.with_text(text).with_warnings(found.warnings()))
}

fn summary(found: &SearchResponse) -> String {
    let least = if found.is_exact() { "" } else { "at least " };
    let shown = match found.hits.hits.len() as u64 {
        count if count == 0 || count == found.hits.total.value => String::new(),
        count => format!(", showing the first {count}"),
    };
    let extent = if found.is_exact() {
        "all committed records searched"
    } else {
        "the search did not reach the end"
    };
    let total = format_count(found.hits.total.value, "hit");
    format!("{least}{total} in {} ms{shown}; {extent}", found.took_ms)
}

async fn ask(args: &Args, cluster: &Cluster) -> Result<Bytes, Failure> {
    let addr = find_server(cluster).await?;
    match http::post(addr, &path(args), body(args), RESPONSE_TIMEOUT).await {
        Ok((200, body)) => Ok(body),
        Ok((status, body)) => {
            let failure = refused(args, cluster, (status, &body));
            let target = Target::from_cluster(cluster.clone()).await?;
            target.suggest_topic(&args.topic, Err(failure)).await
        }
        Err(error @ http::HttpError::TooLarge { .. }) => {
            Err(
                Failure::new(Exit::Usage, FailureCode::Query, "the hits are too large")
                    .fact(format!("caused by: {error}"))
                    .hint("a lower --size shows fewer hits at a time"),
            )
        }
        Err(error) => Err(no_answer(cluster, &error.to_string())),
    }
}

/// The search port of the supervisor. Fails if the cluster has no search, or if no node runs.
async fn find_server(cluster: &Cluster) -> Result<http::HttpServer, Failure> {
    let spec = cluster.spec()?;
    if !spec.has_search {
        let message = format!("cluster {:?} runs without search", spec.name);
        return Err(
            Failure::new(Exit::Precondition, FailureCode::SearchOff, message)
                .fact("it was created with --no-search, which cannot be changed")
                .hint("chronik-dev up -d --cluster OTHER starts one with search"),
        );
    }
    if cluster.is_stopped() {
        return Err(cluster.not_running());
    }
    let status = cluster.connect().await?.quick_status().await?;
    if !status.nodes.iter().any(|node| node.state.can_answer()) {
        return Err(no_running_node(cluster, &status));
    }
    Ok(http::HttpServer::of_cluster(
        status.page_port,
        &spec.security,
    ))
}

fn path(args: &Args) -> String {
    let topic: String = form_urlencoded::byte_serialize(args.topic.as_bytes()).collect();
    // `byte_serialize` writes a space as `+`, but in a URL path `+` is a plus sign.
    format!("/{}/_search", topic.replace('+', "%20"))
}

fn body(args: &Args) -> Bytes {
    let mut body =
        json!({ "size": args.size, "timeout": format!("{}s", SEARCH_TIMEOUT.as_secs()) });
    if let Some(query) = args.query.as_ref().filter(|query| !query.trim().is_empty()) {
        body["query"] = json!({ "query_string": { "query": query } });
        body["highlight"] = json!({
            "pre_tags": [hits::OPEN.to_string()],
            "post_tags": [hits::CLOSE.to_string()],
            "number_of_fragments": 0,
            "fields": { "*": {} },
        });
    }
    if let Some(sort) = &args.sort {
        body["sort"] = json!(sort);
    }
    Bytes::from(body.to_string())
}

fn refused(args: &Args, cluster: &Cluster, (status, body): (u16, &[u8])) -> Failure {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = &answer["error"];
    let reason = error["reason"].as_str().map_or_else(
        || format!("the search ended with HTTP status {status}"),
        escape,
    );
    let topic = error["index"]
        .as_str()
        .map_or_else(|| escape(&args.topic), escape);
    let failure = match status {
        404 => {
            let message = format!("there is no topic {topic:?}");
            Failure::new(Exit::Precondition, FailureCode::NoTopic, message)
                .hint(cluster.command_line("topic list"))
        }
        400 | 413 => Failure::new(Exit::Usage, FailureCode::Query, "the query was rejected")
            .fact(format!("caused by: {reason}"))
            .hint("chronik-dev search --help shows the query syntax"),
        _ => no_answer(cluster, &reason),
    };
    failure.with_details(answer)
}

fn no_running_node(cluster: &Cluster, status: &ClusterStatus) -> Failure {
    let name = cluster.name.as_str();
    let message = format!("no node of cluster {name:?} answers searches");
    status
        .nodes
        .iter()
        .map(|node| format!("{} is {}", node.name, node.state))
        .fold(
            Failure::new(Exit::NoCluster, FailureCode::NotRunning, message),
            Failure::fact,
        )
        .hint(cluster.command_line("status"))
        .hint(cluster.command_line("start all"))
}

fn no_answer(cluster: &Cluster, reason: &str) -> Failure {
    Failure::new(Exit::NotReady, FailureCode::NoAnswer, "the search failed")
        .fact(format!("caused by: {reason}"))
        .hint(cluster.command_line("status"))
}

fn foreign_server() -> Failure {
    Failure::new(
        Exit::Precondition,
        FailureCode::NoAnswer,
        "the program on the search port is not chronik-dev",
    )
}
