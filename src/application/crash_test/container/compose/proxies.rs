//! Leads the tested service to the relays of its servers, under the names that it knows.
//!
//! ```text
//! service ──▶ db:5432 ──▶ relay ──▶ the container of db
//!             (a proxy)   (on this machine)
//! ```
//!
//! The hosts file of the service gives each name of a server the address of a small proxy. So the service needs no variable
//! for that address, and the other services, such as a migration, still reach the server directly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::HostPort;
use chronik_model::defaults::FORWARDER_IMAGE;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::config::Condition;
use super::files::write_file;
use super::needed_services::host_names;
use super::{CONDITION_POLL, ComposeProject, items};
use crate::crash_test::container::ContainerError;
use crate::crash_test::container::docker::{Docker, IMAGE_TIMEOUT};

/// A new database first creates its files. A container that has opened no port after this time is not a server.
const LISTEN_TIMEOUT: Duration = Duration::from_mins(1);

/// The way from a port of a server to its relay.
pub(crate) struct Route {
    /// The name of the compose service, and the port in its container.
    pub server: HostPort,
    /// As a container dials it.
    pub relay: HostPort,
}

impl ComposeProject {
    /// Waits until each started service listens, and returns their names with their ports. A job has none.
    pub(crate) async fn wait_for_servers(
        &self,
        docker: &Docker,
    ) -> Result<Vec<HostPort>, ContainerError> {
        let is_job = |name: &str| {
            let mut steps = self.steps.iter();
            steps.any(|step| step.service == name && step.condition == Condition::Completed)
        };
        let mut servers = Vec::new();
        for name in self.services_to_start() {
            if !is_job(name) && !self.config.is_forwarder(name) {
                let ports = self
                    .wait_for_ports(docker, &self.service_filters(name))
                    .await?;
                servers.extend(ports.into_iter().map(|port| HostPort {
                    host: name.to_owned(),
                    port,
                }));
            }
        }
        Ok(servers)
    }

    /// The ports on which a container listens, and those that it may still open because its image exposes them.
    async fn wait_for_ports(
        &self,
        docker: &Docker,
        filters: &[String],
    ) -> Result<BTreeSet<u16>, ContainerError> {
        let deadline = Instant::now() + LISTEN_TIMEOUT;
        loop {
            let containers = docker.containers(filters).await?;
            let Some(container) = containers.iter().find(|container| container.state.running)
            else {
                return Ok(BTreeSet::new());
            };
            // The image of the server may have no shell. This fails if the container has just exited.
            let network = format!("--network=container:{}", container.id);
            let label = self.label();
            let netstat = [
                "run",
                "--rm",
                &network,
                "--label",
                &label,
                "--entrypoint=netstat",
                FORWARDER_IMAGE,
                "-ltn",
            ];
            let mut ports = listening_ports(
                &docker
                    .0
                    .run(netstat, IMAGE_TIMEOUT)
                    .await
                    .unwrap_or_default(),
            );
            if !ports.is_empty() || Instant::now() >= deadline {
                ports.extend(container.exposed_ports());
                return Ok(ports);
            }
            sleep(CONDITION_POLL).await;
        }
    }

    /// Starts a proxy for each server of `routes`, and puts those into the hosts file of the tested service.
    pub(crate) async fn route_through_relays(
        &self,
        docker: &Docker,
        routes: &[Route],
    ) -> Result<(), ContainerError> {
        let Some(network) = self.config.networks_of(&self.tested).pop() else {
            return Ok(());
        };
        let mut by_server = BTreeMap::<&str, Vec<&Route>>::new();
        for route in routes {
            by_server.entry(&route.server.host).or_default().push(route);
        }
        let mut content = self.read_file().await?;
        let hosts = &content["services"][&self.tested]["extra_hosts"];
        let mut entries: Vec<Value> = items(hosts).cloned().collect();
        for (server, routes) in by_server {
            let address = self.start_proxy(docker, &network.name, &routes).await?;
            let names = host_names(server, &content);
            entries.extend(names.iter().map(|name| format!("{name}:{address}").into()));
        }
        content["services"][&self.tested]["extra_hosts"] = entries.into();
        write_file(&self.file, &content.to_string()).await
    }

    /// Returns the address of the proxy in `network`. The proxy reaches this machine through the default bridge, because
    /// `network` may be internal.
    async fn start_proxy(
        &self,
        docker: &Docker,
        network: &str,
        routes: &[&Route],
    ) -> Result<String, ContainerError> {
        let forward = |route: &&Route| {
            let listen = format!(
                "TCP-LISTEN:{},fork,reuseaddr,backlog=1024,nodelay",
                route.server.port
            );
            format!("socat -b 65536 {listen} TCP:{},nodelay &", route.relay)
        };
        let script = routes.iter().map(forward).collect::<String>() + "wait";
        let label = self.label();
        let run = [
            "run",
            "--detach",
            "--label",
            &label,
            "--entrypoint=sh",
            FORWARDER_IMAGE,
            "-c",
            &script,
        ];
        let id = docker.0.run(run, IMAGE_TIMEOUT).await?.trim().to_owned();
        docker.run(["network", "connect", network, &id]).await?;
        let filters = [format!("id={id}")];
        self.wait_for_ports(docker, &filters).await?;
        let proxy = docker.containers(&filters).await?.pop();
        let endpoint = proxy.and_then(|proxy| proxy.network_settings.networks?.remove(network));
        endpoint
            .map(|endpoint| endpoint.address)
            .filter(|address| !address.is_empty())
            .ok_or(ContainerError::ForwarderStopped)
    }
}

/// The ports in the output of `netstat -ltn` that other containers can reach.
fn listening_ports(table: &str) -> BTreeSet<u16> {
    let port_of = |line: &str| {
        let (host, port) = line.split_whitespace().nth(3)?.rsplit_once(':')?;
        let is_loopback = host.contains("127.0.0.") || host == "::1";
        port.parse().ok().filter(|_| !is_loopback)
    };
    table.lines().filter_map(port_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_on_loopback_are_not_those_of_a_server() {
        let table = "\
Proto Recv-Q Send-Q Local Address           Foreign Address         State
tcp        0      0 127.0.0.11:43211        0.0.0.0:*               LISTEN
tcp        0      0 0.0.0.0:5432            0.0.0.0:*               LISTEN
tcp        0      0 :::6379                 :::*                    LISTEN";
        assert_eq!(listening_ports(table), [5432, 6379].into());
    }
}
