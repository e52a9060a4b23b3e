//! Finds a broker that answers, from a list of addresses.
//!
//! Addresses are tried once each, in order. If one is slow to answer, the next one is tried in
//! parallel. The requests do not change the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::admin::{Admin, ClusterView, metadata, resolve};
use super::connection::with_timeout;
use super::error::CallError;
use crate::{BrokerAddress, BrokerProfile};

/// If a broker has not answered after this time, the next one is asked too. Most answer earlier.
const SLOW: Duration = Duration::from_millis(100);
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error("no bootstrap address was given")]
    Empty,
    /// Not of the form HOST:PORT, or the host cannot be resolved.
    #[error("{0:?} is not an address of the form HOST:PORT that can be resolved")]
    Address(String),
    #[error("no broker answers ({})", reasons(.0))]
    Unreachable(Vec<CallError>),
}

fn reasons(errors: &[CallError]) -> String {
    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    errors.join("; ")
}

/// Parses `HOST:PORT,HOST:PORT`. Prefers IPv4 if a host has both address families. Fails if the list is
/// empty, or if an address is invalid or cannot be resolved.
pub async fn parse(
    text: &str,
    profile: &BrokerProfile,
) -> Result<Vec<BrokerAddress>, BootstrapError> {
    let mut addrs = Vec::new();
    for word in text
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
    {
        addrs.push(profile.at(parse_one(word).await?));
    }
    if addrs.is_empty() {
        return Err(BootstrapError::Empty);
    }
    Ok(addrs)
}

async fn parse_one(word: &str) -> Result<SocketAddr, BootstrapError> {
    if let Ok(addr) = word.parse() {
        return Ok(addr);
    }
    let wrong = || BootstrapError::Address(word.to_owned());
    let (host, port) = word.rsplit_once(':').ok_or_else(wrong)?;
    let port = port.parse().map_err(|_no_number| wrong())?;
    resolve(host, port).await.ok_or_else(wrong)
}

/// Connects to one of the `bootstrap` brokers, preferring one that knows the controller. Returns the connection and
/// that broker's cluster metadata, without topics. `timeout` applies to each broker. Fails if the list is empty or no
/// broker responds.
pub async fn connect_any(
    bootstrap: &[BrokerAddress],
    timeout: Duration,
) -> Result<(Admin, ClusterView), BootstrapError> {
    let mut errors = Vec::new();
    let mut asked = FuturesUnordered::new();
    let mut left = bootstrap.iter();
    let mut second_best = None;
    loop {
        let next = left.next();
        asked.extend(next.map(|addr| view_of(addr, timeout)));
        let answer = match tokio::time::timeout(SLOW, asked.next()).await {
            Ok(answer) => answer,
            Err(_slow) if next.is_some() => continue,
            Err(_slow) if second_best.is_some() => None,
            Err(_slow) => asked.next().await,
        };
        match answer {
            Some(Ok(found)) if found.1.controller.is_some() => return Ok(found),
            Some(Ok(found)) => second_best = second_best.or(Some(found)),
            Some(Err(error)) => errors.push(error),
            None if let Some(found) = second_best => return Ok(found),
            None if errors.is_empty() => return Err(BootstrapError::Empty),
            None => return Err(BootstrapError::Unreachable(errors)),
        }
    }
}

async fn view_of(
    addr: &BrokerAddress,
    timeout: Duration,
) -> Result<(Admin, ClusterView), CallError> {
    let asking = async {
        let admin = Admin::connect(addr, timeout).await?;
        let view = admin.metadata(Some(&[])).await?;
        Ok((admin, view))
    };
    with_timeout(addr.socket, timeout, asking).await
}

/// Waits until every reachable broker lists `topic` in its metadata. Gives up silently after [`LISTING_TIMEOUT`]. The
/// wait is needed because Apache Kafka confirms a topic's creation before its brokers know the topic.
pub async fn wait_for_topic(brokers: &[BrokerAddress], topic: &str) {
    let lacks = |view: ClusterView| {
        view.topic(topic)
            .is_none_or(|listed| listed.error.is_some())
    };
    let listed = brokers.iter().map(async |addr| {
        let mut polls = tokio::time::interval(SLOW);
        while metadata(addr, Some(&[topic]), LISTING_TIMEOUT)
            .await
            .is_ok_and(lacks)
        {
            polls.tick().await;
        }
    });
    // The topic exists, even if an isolated broker does not list it.
    drop(tokio::time::timeout(LISTING_TIMEOUT, futures::future::join_all(listed)).await);
}

/// Connects to the controller, which creates and deletes topics. If the controller is unknown or unreachable, connects to
/// any broker, which forwards these requests. Fails if no broker answers.
pub async fn connect_to_controller(
    bootstrap: &[BrokerAddress],
    timeout: Duration,
) -> Result<Admin, BootstrapError> {
    let (admin, view) = connect_any(bootstrap, timeout).await?;
    let controller = view.controller.and_then(|node| view.addr(node));
    match controller {
        Some(addr) if addr.socket != admin.addr() => {
            Ok(Admin::connect(&addr, timeout).await.unwrap_or(admin))
        }
        _ => Ok(admin),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeCluster;

    const SOON: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn the_bootstrap_list_parser_accepts_only_comma_separated_host_and_port_pairs() {
        let profile = BrokerProfile::anonymous();
        let parse = |text| parse(text, &profile);
        let addrs = parse("127.0.0.1:9092, localhost:9192").await.unwrap();
        assert_eq!(addrs[0].socket, "127.0.0.1:9092".parse().unwrap());
        assert!(addrs[1].socket.ip().is_loopback());
        let error = parse("127.0.0.1:9092,nowhere").await.unwrap_err();
        assert!(error.to_string().starts_with("\"nowhere\" is not"));
        assert!(matches!(parse(" ,").await, Err(BootstrapError::Empty)));
    }

    #[tokio::test]
    async fn the_client_uses_the_next_bootstrap_broker_if_the_first_one_is_down() {
        let mut cluster = FakeCluster::start(3);
        cluster.kill(1).await;
        let addrs = cluster.addrs();
        let (admin, view) = connect_any(&addrs, SOON).await.unwrap();
        assert_eq!(admin.addr(), addrs[1].socket);
        assert_eq!(view.brokers.len(), 3);
        // The fake cluster's controller is the killed broker.
        let instead = connect_to_controller(&addrs, SOON).await.unwrap();
        assert_ne!(instead.addr(), addrs[0].socket);
    }

    #[tokio::test]
    async fn bootstrap_prefers_a_broker_that_knows_the_controller() {
        let cut_off = FakeCluster::start(1);
        cut_off.forget_controller();
        let healthy = FakeCluster::start(1);
        let addrs = [cut_off.addrs(), healthy.addrs()].concat();
        assert_eq!(
            connect_any(&addrs, SOON).await.unwrap().0.addr(),
            addrs[1].socket
        );
        assert_eq!(
            connect_any(&addrs[..1], SOON).await.unwrap().0.addr(),
            addrs[0].socket
        );
    }

    #[tokio::test]
    async fn an_unresponsive_broker_does_not_block_bootstrap() {
        let cluster = FakeCluster::start(3);
        let addrs = cluster.addrs();
        cluster.hang(1);
        // Waiting for the silent broker would exceed the test's timeout.
        let long = Duration::from_hours(1);
        let found = tokio::time::timeout(SOON, connect_any(&addrs, long)).await;
        assert_eq!(found.unwrap().unwrap().0.addr(), addrs[1].socket);
    }
}
