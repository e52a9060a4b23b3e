//! Finds the reasons why a private copy of a compose service could still change the user's own stack.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use chronik_model::{DOCKER_HOST, HostPort};
use serde_json::Value;

use super::mounts::leads_to_socket;
use super::needed_services::{addresses_in_variables, brokers_outside, is_forwarder, variables};
use super::user_commands::{UserCommands, published_port};
use super::{items, services};
use crate::crash_test::container::ContainerError;
use crate::crash_test::container::command::ContainerCommand;
use crate::crash_test::container::launcher::BOOTSTRAP_VARIABLES;
use crate::crash_test::servers::is_port_taken;

/// With the value `host` or `container:NAME`, these keys put a container into a namespace that is not its own.
const NAMESPACE_KEYS: [&str; 3] = ["network_mode", "pid", "ipc"];

/// Each text continues a sentence that begins with "it", which is the service.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// This is a key of the service, with its value if that matters.
    #[error("has `{0}`, which gives it access to this machine or to other containers")]
    Access(String),
    #[error("dials a published port of your stack, {address}, which is in {variable}")]
    PublishedPort { variable: String, address: HostPort },
    #[error("dials a Kafka broker outside the test, {address}, which is in {variable}")]
    OtherBroker { variable: String, address: HostPort },
    #[error("dials the fixed address of a container, {address}, which is in {variable}")]
    FixedAddress { variable: String, address: HostPort },
    #[error(
        "can dial port {port} of your running stack, because `extra_hosts` gives this machine the name {host}"
    )]
    HostGateway { host: String, port: u16 },
    #[error("can dial port {port} of your running stack, because {variable} names this machine")]
    HostVariable { variable: String, port: u16 },
    #[error("mounts {}, which gives it a socket or a device of this machine", .0.display())]
    SpecialFile(PathBuf),
    #[error("can write to {}, which is too large to copy", .0.display())]
    LargeMount(PathBuf),
    #[error("needs port {0}, because a command of yours may dial that, but the port is taken")]
    PortTaken(u16),
    #[error("has the container {0} there, which a command of yours names")]
    NamedContainer(String),
    #[error("may be changed by a command of yours, which chooses its own compose project")]
    ChosenProject,
}

impl Obstacle {
    pub(super) fn of_service(self, service: &str) -> ContainerError {
        ContainerError::NotPrivate {
            service: service.to_owned(),
            obstacle: self,
        }
    }
}

/// `content` has the needed services, and `original` has all services of the user.
pub(super) fn check(
    command: &ContainerCommand,
    content: &Value,
    original: &Value,
) -> Result<(), ContainerError> {
    let tested = &command.operands[0];
    if let Some(obstacle) = command
        .options
        .values(&["-v", "--volume"])
        .find_map(check_volume_option)
    {
        return Err(obstacle.of_service(tested));
    }
    for (name, service) in services(content).filter(|(_, service)| !is_forwarder(service)) {
        let is_set_by_test =
            |variable: &str| name == tested && BOOTSTRAP_VARIABLES.contains(&variable);
        let broker = brokers_outside(content, name)
            .find(|(variable, _)| !is_set_by_test(variable))
            .map(|(variable, address)| Obstacle::OtherBroker {
                variable: variable.into(),
                address,
            });
        let mut addresses =
            addresses_in_variables(service).filter(|(variable, _)| !is_set_by_test(variable));
        let address = addresses
            .find_map(|(variable, address)| check_address(variable, address, service, original));
        let obstacle = find_access(service).or(broker).or(address);
        if let Some(obstacle) = obstacle.or_else(|| find_route_to_this_machine(service, original)) {
            return Err(obstacle.of_service(name));
        }
    }
    Ok(())
}

/// Returns the published ports that the private copy must keep. Fails if a command could reach the running stack.
pub(super) fn check_user_commands(
    command: &ContainerCommand,
    user_commands: &UserCommands,
    original: &Value,
) -> Result<BTreeSet<u16>, ContainerError> {
    if let Some((service, container)) = user_commands.named_container(original) {
        return Err(Obstacle::NamedContainer(container).of_service(service));
    }
    let tested = &command.operands[0];
    if user_commands.select_another_project() {
        return Err(Obstacle::ChosenProject.of_service(tested));
    }
    let mut ports = user_commands.dialed_ports(original, tested);
    ports.extend(command.published_ports());
    match ports.iter().find(|port| is_port_taken(**port)) {
        Some(port) => {
            let service = publisher_of(*port, original).unwrap_or(tested);
            Err(Obstacle::PortTaken(*port).of_service(service))
        }
        None => Ok(ports),
    }
}

/// The test replaces only the mounts of the compose file.
fn check_volume_option(volume: &str) -> Option<Obstacle> {
    if !volume.ends_with(":ro") {
        return Some(Obstacle::Access(format!("--volume {volume}")));
    }
    let source = Path::new(volume.split(':').next()?);
    leads_to_socket(source).then(|| Obstacle::SpecialFile(source.into()))
}

fn find_access(service: &Value) -> Option<Obstacle> {
    let is_foreign = |value: &&str| *value == "host" || value.starts_with("container:");
    let namespace = NAMESPACE_KEYS.into_iter().find_map(|key| {
        let value = service[key].as_str().filter(is_foreign)?;
        Some(format!("{key}: {value}"))
    });
    let volumes = items(&service["volumes_from"])
        .filter_map(Value::as_str)
        .find(is_foreign)
        .map(|value| format!("volumes_from: {value}"));
    let flag = ["privileged", "use_api_socket"]
        .into_iter()
        .find(|key| service[key] == true)
        .map(|key| format!("{key}: true"));
    let plugin = service.get("provider").map(|_| "provider".to_owned());
    namespace
        .or(volumes)
        .or(flag)
        .or(plugin)
        .map(Obstacle::Access)
}

fn check_address(
    variable: &str,
    address: HostPort,
    service: &Value,
    original: &Value,
) -> Option<Obstacle> {
    let variable = variable.to_owned();
    if is_this_machine(&address.host, service) && publisher_of(address.port, original).is_some() {
        return Some(Obstacle::PublishedPort { variable, address });
    }
    is_fixed_address(&address.host, original)
        .then_some(Obstacle::FixedAddress { variable, address })
}

fn is_this_machine(host: &str, service: &Value) -> bool {
    /// The address of Docker's default bridge.
    const BRIDGE: &str = "172.17.0.1";
    [DOCKER_HOST, BRIDGE].contains(&host) || gateway_names(service).any(|name| name == host)
}

fn gateway_names(service: &Value) -> impl Iterator<Item = &str> {
    items(&service["extra_hosts"])
        .filter_map(Value::as_str)
        .filter(|entry| entry.ends_with("host-gateway"))
        .filter_map(|entry| entry.split([':', '=']).next())
}

/// The test cannot see an address in the code of a service, or in its configuration files.
fn find_route_to_this_machine(service: &Value, original: &Value) -> Option<Obstacle> {
    if let Some(host) = gateway_names(service).next() {
        let host = host.to_owned();
        return taken_port(original).map(|port| Obstacle::HostGateway { host, port });
    }
    let (variable, _) = variables(service).find(|(_, value)| is_this_machine(value, service))?;
    let variable = variable.to_owned();
    taken_port(original).map(|port| Obstacle::HostVariable { variable, port })
}

/// A port that the user's compose files publish, and that is in use. The user's stack is then probably running.
pub(super) fn taken_port(original: &Value) -> Option<u16> {
    services(original)
        .flat_map(|(_, service)| items(&service["ports"]))
        .filter_map(published_port)
        .find(|port| is_port_taken(*port))
}

fn publisher_of(port: u16, original: &Value) -> Option<&String> {
    let publishes =
        |service: &Value| items(&service["ports"]).any(|entry| published_port(entry) == Some(port));
    services(original).find_map(|(name, service)| publishes(service).then_some(name))
}

fn is_fixed_address(host: &str, original: &Value) -> bool {
    services(original)
        .filter_map(|(_, service)| service["networks"].as_object())
        .flat_map(serde_json::Map::values)
        .any(|network| network["ipv4_address"] == host)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use serde_json::json;

    use super::*;

    fn up_app() -> ContainerCommand {
        let words = ["docker", "compose", "up", "app"].map(OsString::from);
        ContainerCommand::parse(&words).unwrap().unwrap()
    }

    fn refusal(app: &Value) -> Option<String> {
        let content = json!({"services": {"app": app, "db": {
            "ports": [{"published": "5432"}],
            "networks": {"default": {"ipv4_address": "10.5.0.2"}},
        }}});
        Some(check(&up_app(), &content, &content).err()?.to_string())
    }

    #[test]
    fn a_service_that_could_reach_the_running_stack_is_refused() {
        let with_url =
            |url: &str| json!({"environment": {"URL": url}, "extra_hosts": ["pc=host-gateway"]});
        for (app, words) in [
            (json!({"network_mode": "host"}), "network_mode: host"),
            (
                json!({"volumes_from": ["container:shop-db"]}),
                "volumes_from",
            ),
            (json!({"privileged": true}), "privileged"),
            (
                with_url("postgres://host.docker.internal/shop"),
                "published port",
            ),
            (with_url("pc:5432"), "published port"),
            (with_url("10.5.0.2:5432"), "fixed address"),
            (
                json!({"environment": {"KAFKA_BROKERS": "kafka.example.com:9092"}}),
                "outside the test",
            ),
        ] {
            assert!(
                refusal(&app).is_some_and(|text| text.contains(words)),
                "{app}"
            );
        }
        assert_eq!(
            refusal(&json!({"environment": {"URL": "postgres://db/shop"}})),
            None
        );
    }

    #[test]
    fn a_command_or_a_service_that_can_dial_a_port_of_the_running_stack_is_refused() {
        let running = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = running.local_addr().unwrap().port();
        let original = json!({"services": {"db": {"ports": [{"published": port.to_string()}]}}});
        let check_feed = |feed: String| {
            let user_commands = UserCommands::read(Some(feed), Vec::new());
            check_user_commands(&up_app(), &user_commands, &original)
        };
        assert!(check_feed(format!("psql -p {port}")).is_err());
        assert!(check_feed("psql $DATABASE_URL".into()).is_ok());
        let with_gateway = json!({"extra_hosts": ["pc=host-gateway"]});
        assert!(find_route_to_this_machine(&with_gateway, &original).is_some());
        let with_bridge = json!({"environment": {"DB_HOST": "172.17.0.1"}});
        assert!(find_route_to_this_machine(&with_bridge, &original).is_some());
    }
}
