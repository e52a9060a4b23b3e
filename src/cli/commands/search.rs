//! `search TOPIC QUERY`: prints search hits as a table.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::http;
use chronik_model::Capability;
use chronik_supervisor::escape;
use serde_json::{Value, json};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::Target;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::format_count;
use crate::cli::output::render::hits::{self, SearchResponse};

/// Timeout of the check whether a node answers.
const ALIVE: Duration = Duration::from_secs(1);
/// Timeout of the search. It is longer than the time limit that a node sets for a search.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev search orders 'status:failed AND amount:>100'",
    after_long_help = "The query has the syntax of Elasticsearch's query_string: words, \"phrases\", AND, OR, NOT, \
field:word, field:[1 TO 5], field:>5, word*, /regex/ and _exists_:field. Besides the fields of JSON documents, there are \
_key, _partition, _offset, _timestamp and _headers.NAME; a text that is not JSON is the field message. Without a query, every record is a hit.\n\n\
TOPIC can be several names separated by commas, or a pattern such as 'logs-*'.\n\n\
Matches are shown in bold, or between « and » without color.\n\n\
Exit codes:\n  0  ok, with or without hits\n  2  usage error, or invalid query\n  3  no partition answered in time\n  \
5  no such topic, the topic is not searchable, or search is off\n  6  no such cluster, or not running\n\n\
Example:\n  chronik-dev search 'logs-*' 'level:error AND _timestamp:>now-1h' --sort _timestamp:desc"
)]
pub struct Args {
    /// Topic name, several names separated by commas, or a pattern
    topic: String,
    /// Search query; without it, every record is a hit
    #[arg(allow_hyphen_values = true)]
    query: Option<String>,
    /// Number of hits to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    size: u32,
    /// Number of hits to skip
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u32,
    /// Sort by a field instead of by score, such as _timestamp:desc
    #[arg(long, value_name = "FIELD[:asc|desc]")]
    sort: Option<String>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Searches a topic. Fails if no node responds, or the query is rejected.
pub fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let answer = block_on(ask(args, &cluster))?;
    let found: SearchResponse = serde_json::from_slice(&answer).map_err(|_| not_a_node())?;
    printer.print_progress(summary(args, &found));
    let text = hits::table(&found.hits.hits, &args.topic, printer.stdout);
    let outcome = Outcome::from_raw_json(found.to_json(&args.topic, args.query.as_deref()));
    Ok(outcome.with_text(text).with_warnings(found.warnings()))
}

fn summary(args: &Args, found: &SearchResponse) -> String {
    let least = if found.is_exact() { "" } else { "at least " };
    let shown = match found.hits.hits.len() {
        0 => String::new(),
        n => format!(", {} to {} shown", args.from + 1, args.from as usize + n),
    };
    let lag = match found.progress.lag {
        0 if found.is_complete() => String::from("all committed records searched"),
        0 => String::from("partitions are missing"),
        lag => format!("{} not searched yet", format_count(lag, "committed record")),
    };
    let total = format_count(found.hits.total.value, "hit");
    format!("{least}{total} in {} ms{shown}; {lag}", found.took_ms)
}

/// Sends the search to one node. Each node searches the whole cluster.
async fn ask(args: &Args, cluster: &Cluster) -> Result<Bytes, Failure> {
    let addr = find_node(cluster).await?;
    match http::post(addr, &path(args), body(args), TIMEOUT).await {
        Ok((200, body)) => Ok(body),
        Ok((status, body)) => {
            let failure = refused(args, cluster, (status, &body));
            let target = Target::from_cluster(cluster.clone()).await?;
            target.suggest_topic(&args.topic, Err(failure)).await
        }
        Err(error) => Err(no_answer(cluster, &error.to_string())),
    }
}

/// The search port of the first ready node. If no node is ready, the port of the first node that
/// answers. Ready nodes are preferred, because the results of an isolated node are incomplete.
async fn find_node(cluster: &Cluster) -> Result<http::HttpServer, Failure> {
    let (mut reasons, mut unready) = (Vec::new(), None);
    let ports = search_ports(cluster)?;
    if cluster.is_stopped() {
        return Err(cluster.not_running());
    }
    // Another program may have the port of a node that is down, and a paused node does not answer.
    let nodes = cluster.connect().await?.quick_status().await?.nodes;
    for (node, (search, metrics)) in nodes.iter().zip(ports) {
        if !node.state.can_answer() {
            reasons.push(format!("{} is {}", node.name, node.state));
            continue;
        }
        match http::get(search.clone(), "/", ALIVE).await {
            Ok(_) if is_ready(metrics).await => return Ok(search),
            Ok(_) => unready = unready.or(Some(search)),
            Err(error) => reasons.push(error.to_string()),
        }
    }
    match unready {
        Some(search) => Ok(search),
        None => Err(not_running(cluster, reasons).await),
    }
}

async fn is_ready(metrics: SocketAddr) -> bool {
    let health = http::get(metrics, "/health/ready", ALIVE).await;
    health.is_ok_and(|(code, _)| code == 200)
}

/// The search port of each node, with its metrics port, which also serves the health check.
fn search_ports(cluster: &Cluster) -> Result<Vec<(http::HttpServer, SocketAddr)>, Failure> {
    let spec = cluster.load_spec_requiring(Capability::Search, "search")?;

    let local = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
    let ports: Vec<_> = spec
        .node_ids()
        .zip(&spec.ports.0)
        .filter_map(|(node, ports)| {
            Some((
                http::HttpServer::search(&spec, node)?,
                local(ports.metrics?),
            ))
        })
        .collect();
    if ports.is_empty() {
        let message = format!("cluster {:?} runs without search", spec.name);
        return Err(Failure::new(Exit::Precondition, "SEARCH_OFF", message)
            .fact("it was created with --no-search, which cannot be changed")
            .hint("chronik-dev up -d --cluster OTHER starts one with search"));
    }
    Ok(ports)
}

fn path(args: &Args) -> String {
    let topic: String = form_urlencoded::byte_serialize(args.topic.as_bytes()).collect();
    // `byte_serialize` writes a space as `+`, but in a URL path `+` is a plus sign.
    format!("/{}/_search", topic.replace('+', "%20"))
}

fn body(args: &Args) -> Bytes {
    let mut body = json!({ "from": args.from, "size": args.size });
    if let Some(query) = &args.query {
        body["query"] = json!({ "query_string": { "query": query } });
        body["highlight"] = json!({
            "pre_tags": [hits::OPEN.to_string()],
            "post_tags": [hits::CLOSE.to_string()],
            "number_of_fragments": 0,
            "fields": { "*": {} },
        });
    }
    match args
        .sort
        .as_deref()
        .map(|sort| sort.rsplit_once(':').unwrap_or((sort, "asc")))
    {
        // Records with the same timestamp are sorted by offset.
        Some((field @ "_timestamp", order)) => {
            body["sort"] = json!([{ field: order }, { "_offset": order }]);
        }
        Some((field, order)) => body["sort"] = json!([{ field: order }]),
        // Without a query all scores are equal, so the newest records come first.
        None if args.query.is_none() => {
            body["sort"] = json!([{ "_timestamp": "desc" }, { "_offset": "desc" }]);
        }
        None => {}
    }
    Bytes::from(body.to_string())
}

fn refused(args: &Args, cluster: &Cluster, (status, body): (u16, &[u8])) -> Failure {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = &answer["error"];
    let reason = error["reason"].as_str().map(escape);
    let reason = reason.unwrap_or_else(|| format!("the node answered with HTTP status {status}"));
    let topic = error["index"]
        .as_str()
        .map_or_else(|| escape(&args.topic), escape);
    let failure = match (status, error["index"].is_string()) {
        (404, _) => {
            let message = format!("there is no topic {topic:?}");
            let create = format!("topic create {topic} --config searchable.enabled=true");
            Failure::new(Exit::Precondition, "NO_TOPIC", message)
                .hint(cluster.command_line(&create))
                .hint(cluster.command_line("topic list"))
        }
        (400, true) => {
            let message = format!("topic {topic:?} is not searchable");
            let alter = cluster.command_line(&format!(
                "topic alter {topic} --config searchable.enabled=true"
            ));
            Failure::new(Exit::Precondition, "NOT_SEARCHABLE", message)
                .hint(format!("{alter} makes its old and new records searchable"))
        }
        (400 | 413, false) => Failure::new(Exit::Usage, "QUERY", "the query was rejected")
            .fact(format!("caused by: {reason}"))
            .hint("chronik-dev search --help shows the query syntax"),
        _ => no_answer(cluster, &reason),
    };
    failure.with_details(answer)
}

async fn not_running(cluster: &Cluster, reasons: Vec<String>) -> Failure {
    let name = cluster.name.as_str();
    let message = format!("no node of cluster {name:?} answers searches");
    let failure = Failure::new(Exit::NoCluster, "NOT_RUNNING", message);
    let failure = reasons.into_iter().fold(failure, Failure::fact);
    // If the supervisor is running, only the nodes are down, and `start all` starts them.
    let start = match cluster.connect().await {
        Ok(_) => "start all",
        Err(_) => "up -d",
    };
    failure
        .hint(cluster.command_line("status"))
        .hint(cluster.command_line(start))
}

fn no_answer(cluster: &Cluster, reason: &str) -> Failure {
    Failure::new(Exit::NotReady, "NO_ANSWER", "the search failed")
        .fact(format!("caused by: {reason}"))
        .hint(cluster.command_line("status"))
}

fn not_a_node() -> Failure {
    Failure::new(
        Exit::Precondition,
        "NO_ANSWER",
        "the program on the search port is not a chronik-dev node",
    )
}
