//! Translates the addresses that the service's container uses into those that work on this machine.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::HostPort;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::ContainerError;
use super::docker::{Container, Endpoint, POLL_PAUSE};
use crate::PostgresSettings;
use crate::crash_test::Dependency;

/// The variables and the neighbors of the service's container, as this machine sees them.
pub struct HostView {
    pub(super) environment: BTreeMap<String, String>,
    /// The ports of the compose services that the test has started, each with the name of its service.
    pub(super) servers: Vec<HostPort>,
    /// The variables that name the private compose project. Empty for `docker run`.
    pub(super) project_variables: Vec<(String, String)>,
    /// The running containers in the networks of the service.
    pub(super) neighbors: Vec<Container>,
    pub(super) networks: Vec<String>,
    /// The names by which the container reaches this machine.
    pub(super) host_aliases: Vec<String>,
    /// False if the containers are in a virtual machine, so that only their published ports can be reached.
    pub(super) can_reach_container_ips: bool,
    pub route: HostRoute,
}

/// Whether the service can dial this machine. A port is one of the user's own stack that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostRoute {
    Open,
    /// The test cannot close the route, so an address in the code of the service could reach that port.
    OpenToRunningStack(u16),
    /// The test has made all networks internal, to protect that port.
    Isolated(u16),
    /// The compose file gives the service only internal networks.
    InternalNetwork,
}

impl HostView {
    /// A variable of the container, in which the address of another container is replaced. `None` if it is not set.
    pub fn variable(&self, name: &str) -> Option<String> {
        let found = self.translated_variables().find(|(other, _)| other == name);
        found
            .map(|(_, value)| value)
            .or_else(|| self.environment.get(name).cloned())
    }

    /// Whether the service runs in a private compose project.
    pub fn is_private(&self) -> bool {
        !self.project_variables.is_empty()
    }

    /// The variables that lead the user's commands to the private project: Compose's own, those of `psql`, and each
    /// variable of the service that names a server of the project. Empty for `docker run`.
    pub fn command_variables(&self) -> Vec<(String, String)> {
        let of_service = self
            .translated_variables()
            .filter(|(name, _)| self.is_for_server(name));
        self.project_variables
            .iter()
            .cloned()
            .chain(self.postgres_variables().unwrap_or_default())
            .chain(of_service)
            .collect()
    }

    /// A dependency for each port of the servers that the test has started, as far as the service and this machine reach it.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let reach = |server: &HostPort| {
            let (host, port) = self.locate(&server.host, server.port)?;
            Some(Dependency::of_compose_service(
                server.clone(),
                HostPort { host, port },
            ))
        };
        self.servers.iter().filter_map(reach).collect()
    }

    /// A host and its port can be two variables, and only the one with the port is an address.
    fn translated_variables(&self) -> impl Iterator<Item = (String, String)> {
        self.addresses()
            .filter_map(|dependency| {
                let (host, port) = self.locate(&dependency.host, dependency.port)?;
                Some(dependency.variables(&host, port))
            })
            .flatten()
    }

    fn addresses(&self) -> impl Iterator<Item = Dependency> {
        let lookup = |name: &str| self.environment.get(name).cloned();
        let names = self.environment.keys();
        names.filter_map(move |name| Dependency::parse(name, lookup).ok())
    }

    /// Whether a variable has the host or the port of a server that the test has started.
    fn is_for_server(&self, name: &str) -> bool {
        let started = self.dependencies();
        self.addresses().any(|named| {
            let location = self.locate(&named.host, named.port);
            let has_name = named.variables("", 0).iter().any(|(own, _)| own == name);
            has_name
                && started
                    .iter()
                    .any(|server| location == Some((server.host.clone(), server.port)))
        })
    }

    /// The address and the login of the project's PostgreSQL server, from the variables of its usual images.
    fn postgres_variables(&self) -> Option<Vec<(String, String)>> {
        let server = self
            .servers
            .iter()
            .find(|server| server.port == PostgresSettings::USUAL_PORT)?;
        let (host, port) = self.locate(&server.host, server.port)?;
        let container = self.neighbor(&server.host)?;
        let first_of =
            |names: [&str; 2]| names.into_iter().find_map(|name| container.variable(name));
        let user = first_of(["POSTGRES_USER", "POSTGRESQL_USERNAME"]).unwrap_or("postgres");
        let password = first_of(["POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD"]).unwrap_or_default();
        let database = first_of(["POSTGRES_DB", "POSTGRESQL_DATABASE"]).unwrap_or(user);
        let variables = [
            ("PGHOST", host.as_str()),
            ("PGPORT", &port.to_string()),
            ("PGUSER", user),
            ("PGPASSWORD", password),
            ("PGDATABASE", database),
        ];
        Some(
            variables
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
        )
    }

    /// A URL in which the address of a container is replaced; `None` if it has no such address.
    pub fn translate(&self, url: &str) -> Option<String> {
        let server = Dependency::of_url(url)?;
        let (host, port) = self.locate(&server.host, server.port)?;
        server
            .variables(&host, port)
            .pop()
            .map(|(_name, value)| value)
    }

    /// Gives a dependency its address on this machine. Fails if the container could not reach a relay.
    pub fn resolve(&self, dependency: &mut Dependency) -> Result<(), ContainerError> {
        match self.route {
            HostRoute::InternalNetwork => return Err(ContainerError::InternalNetwork),
            HostRoute::Isolated(_) => return Err(ContainerError::Isolated),
            HostRoute::Open | HostRoute::OpenToRunningStack(_) => {}
        }
        if let Some(name) = dependency.variable_without_host() {
            return Err(ContainerError::NoHost(name.to_owned()));
        }
        if let Some((host, port)) = self.locate(&dependency.host, dependency.port) {
            dependency.host = host;
            dependency.port = port;
        }
        Ok(())
    }

    /// Waits at most `within` for a server in a container to open its port, because a new database first creates its files.
    /// If the port stays closed, its first use reports that.
    pub async fn wait_until_open(&self, server: &Dependency, within: Duration) {
        let is_neighbor = self
            .neighbors
            .iter()
            .any(|other| self.address_of(other) == Some(&server.host));
        if self.can_reach_container_ips && !is_neighbor {
            return;
        }
        let open = async {
            while TcpStream::connect(server.address()).await.is_err() {
                sleep(POLL_PAUSE).await;
            }
        };
        timeout(within, open).await.unwrap_or_default();
    }

    /// `None` if the address needs no change, or cannot be reached.
    fn locate(&self, host: &str, port: u16) -> Option<(String, u16)> {
        let localhost = || String::from("localhost");
        if self.host_aliases.iter().any(|own| own == host) {
            return Some((localhost(), port));
        }
        let neighbor = self.neighbor(host)?;
        if self.can_reach_container_ips {
            Some((self.address_of(neighbor)?.clone(), port))
        } else {
            Some((localhost(), neighbor.published(port)?))
        }
    }

    fn neighbor(&self, host: &str) -> Option<&Container> {
        self.neighbors
            .iter()
            .find(|container| self.has_name(container, host))
    }

    fn has_name(&self, container: &Container, host: &str) -> bool {
        let mut aliases = self
            .endpoints(container)
            .flat_map(|endpoint| endpoint.aliases.iter().flatten());
        container.short_name() == host
            || container.config.hostname == host
            || aliases.any(|alias| alias == host)
    }

    fn address_of<'a>(&'a self, container: &'a Container) -> Option<&'a String> {
        self.endpoints(container)
            .map(|endpoint| &endpoint.address)
            .find(|address| !address.is_empty())
    }

    fn endpoints<'a>(&'a self, container: &'a Container) -> impl Iterator<Item = &'a Endpoint> {
        let all = container.network_settings.networks.iter().flatten();
        all.filter(|(network, _)| self.networks.contains(network))
            .map(|(_, endpoint)| endpoint)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view() -> HostView {
        let database = json!({
            "Id": "1", "Name": "/shop-db-1",
            "State": {"Running": true, "Pid": 1, "ExitCode": 0, "Error": ""},
            "Config": {"Hostname": "1", "Env": ["POSTGRES_USER=shop"]},
            "NetworkSettings": {
                "Networks": {
                    "admin": {"IPAddress": "10.0.0.2", "Aliases": ["hidden"]},
                    "shop_default": {"IPAddress": "172.18.0.2", "Aliases": ["db"]},
                },
                "Ports": {"5432/tcp": [{"HostPort": "15432"}], "80/tcp": null},
            },
        });
        let environment = [
            ("URL", "postgres://db:db@db/db"),
            ("DB_HOST", "shop-db-1"),
            ("DB_PORT", "5432"),
            ("API", "http://host.docker.internal:81"),
            ("OTHER", "hidden:5432"),
        ];
        HostView {
            environment: environment
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            servers: vec!["db:5432".parse().unwrap()],
            project_variables: Vec::new(),
            neighbors: vec![serde_json::from_value(database).unwrap()],
            networks: vec!["shop_default".into()],
            host_aliases: vec!["host.docker.internal".into()],
            can_reach_container_ips: true,
            route: HostRoute::Open,
        }
    }

    fn values(view: &HostView) -> [String; 5] {
        ["URL", "DB_HOST", "DB_PORT", "API", "OTHER"].map(|name| view.variable(name).unwrap())
    }

    #[test]
    fn the_name_of_a_neighbor_becomes_its_address() {
        let expected = [
            "postgres://db:db@172.18.0.2:5432/db",
            "172.18.0.2",
            "5432",
            "http://localhost:81",
            "hidden:5432",
        ];
        assert_eq!(values(&view()), expected);
    }

    #[test]
    fn the_commands_of_the_user_get_only_the_variables_for_the_servers_of_the_project() {
        let variables = BTreeMap::from_iter(view().command_variables());
        assert_eq!(variables["URL"], "postgres://db:db@172.18.0.2:5432/db");
        assert_eq!(
            [&variables["DB_HOST"], &variables["PGHOST"]],
            ["172.18.0.2"; 2]
        );
        assert_eq!(variables["PGDATABASE"], "shop");
        assert!(!variables.contains_key("API"));
    }

    #[test]
    fn without_a_route_the_name_of_a_neighbor_becomes_its_published_port() {
        let view = HostView {
            can_reach_container_ips: false,
            ..view()
        };
        let expected = [
            "postgres://db:db@localhost:15432/db",
            "localhost",
            "15432",
            "http://localhost:81",
            "hidden:5432",
        ];
        assert_eq!(values(&view), expected);
    }
}
