//! Scrapes the chosen nodes several times, evenly spread over a period.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chronik_client::http;
use chronik_model::{NodeId, NodePorts};
use futures::future::join_all;
use tokio::time::{Instant, sleep_until};

use super::digest::{NodeFigures, TimedScrape, digest};
use super::scrape::Scrape;

/// Number of scrapes after the first one: enough for a plot, and no noticeable load for a node.
const STEPS: u32 = 10;
/// Timeout of a scrape. A node that does not answer in time is reported as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's figures, or the reason why the last scrape failed.
#[derive(Debug)]
pub(crate) struct NodeDigest {
    pub node: NodeId,
    pub figures: Result<NodeFigures, String>,
}

/// Scrapes the nodes' metrics repeatedly for `duration`, and returns a summary for each node. If a node's last scrape
/// fails or times out, its summary holds the error.
pub(super) async fn watch(nodes: &[(NodeId, NodePorts)], duration: Duration) -> Vec<NodeDigest> {
    let began = Instant::now();
    join_all(nodes.iter().map(|node| watch_one(*node, began, duration))).await
}

async fn watch_one(
    (node, ports): (NodeId, NodePorts),
    began: Instant,
    over: Duration,
) -> NodeDigest {
    let mut scrapes = Vec::new();
    let mut error = None;
    let mut step = 0;
    while step <= STEPS {
        sleep_until(began + over * step / STEPS).await;
        match scrape(ports, began).await {
            Ok(scrape) => {
                scrapes.push(scrape);
                error = None;
            }
            Err(reason) => error = Some(reason),
        }
        // After a slow answer, overdue scrapes are skipped, but never the final one.
        step = (step + 1).max(steps_in(began.elapsed(), over).min(STEPS));
    }
    let figures = match error {
        Some(reason) => Err(reason),
        None => Ok(digest(&scrapes).expect("the last scrape succeeded")),
    };
    NodeDigest { node, figures }
}

/// The index of the first scrape that is due after `elapsed`.
fn steps_in(elapsed: Duration, over: Duration) -> u32 {
    let share = elapsed.as_secs_f64() / over.as_secs_f64();
    (share * f64::from(STEPS)).ceil() as u32
}

/// Scrapes a node. `at` is the time of the response, because the node reads its counters when it
/// answers.
async fn scrape(ports: NodePorts, began: Instant) -> Result<TimedScrape, String> {
    let addr = SocketAddr::from((
        Ipv4Addr::LOCALHOST,
        ports.metrics.ok_or("it has no metrics port")?,
    ));
    let answer = http::get(addr, "/metrics", ANSWER_TIMEOUT).await;
    let at = began.elapsed();
    let (code, body) = answer.map_err(|error| error.to_string())?;
    if code != 200 {
        return Err(format!("{addr} answered with HTTP status {code}"));
    }
    let scrape = Scrape::parse(&String::from_utf8_lossy(&body));
    let scrape = scrape.map_err(|error| format!("{addr}: {error}"))?;
    Ok(TimedScrape { at, scrape })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn ports(metrics: u16) -> NodePorts {
        NodePorts {
            kafka: 1,
            raft: 1,
            metrics: Some(metrics),
            search: None,
            ..NodePorts::default()
        }
    }

    /// Scrapes a server that answers with this body.
    async fn answer(body: &str) -> Result<TimedScrape, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut asked).await.unwrap(), 0);
            }
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(body.as_bytes()).await.unwrap();
        };
        tokio::join!(serve, scrape(ports(port), Instant::now())).1
    }

    #[test]
    fn elapsed_time_is_rounded_up_to_a_whole_number_of_scrape_intervals() {
        let over = Duration::from_secs(2);
        let steps = [0, 190, 200, 201, 1_900, 5_000];
        let steps = steps.map(|ms| steps_in(Duration::from_millis(ms), over));
        assert_eq!(steps, [0, 1, 1, 2, 10, 25]);
    }

    #[tokio::test]
    async fn an_unresponsive_node_is_scraped_at_most_twice() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [(NodeId(1), ports(listener.local_addr().unwrap().port()))];
        let watched = watch(&nodes, Duration::from_millis(10)).await;
        let reason = watched[0].figures.as_ref().unwrap_err();
        assert!(reason.contains("did not answer"), "{reason}");
        let mut asked = 0;
        while let Ok(Ok(_)) = tokio::time::timeout(Duration::ZERO, listener.accept()).await {
            asked += 1;
        }
        assert_eq!(asked, 2);
    }

    #[tokio::test]
    async fn the_error_for_a_malformed_metrics_response_names_the_line_number() {
        assert!(answer("a 1\n").await.is_ok());
        let error = answer("<html>\n").await.unwrap_err();
        assert!(
            error.contains("line 1 is not in Prometheus' text format"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn an_unreachable_node_is_reported_with_the_connection_error() {
        // The kernel never assigns this port, so no other test can listen on it.
        let nodes = [(NodeId(1), ports(1))];
        let watched = watch(&nodes, Duration::from_millis(10)).await;
        let reason = watched[0].figures.as_ref().unwrap_err();
        assert!(reason.contains("cannot connect"), "{reason}");
    }
}
