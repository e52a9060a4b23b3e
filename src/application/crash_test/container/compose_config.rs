//! The resolved compose files, and the order in which the test starts their services.

use std::collections::BTreeMap;

use chronik_model::defaults::FORWARDER_LABEL;
use serde::Deserialize;

use super::ContainerError;
use super::docker::Container;

pub(super) const SERVICE_LABEL: &str = "com.docker.compose.service";

/// The part of `docker compose config` that the test needs.
#[derive(Debug, PartialEq, Deserialize)]
pub(super) struct ComposeConfig {
    pub name: String,
    pub services: BTreeMap<String, ServiceConfig>,
    #[serde(default)]
    pub networks: BTreeMap<String, NetworkConfig>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct ServiceConfig {
    depends_on: BTreeMap<String, DependsOn>,
    environment: BTreeMap<String, Option<String>>,
    labels: BTreeMap<String, String>,
    networks: BTreeMap<String, serde_json::Value>,
    network_mode: Option<String>,
    /// These are read only to compare two configurations.
    #[serde(flatten)]
    other_keys: BTreeMap<String, serde_json::Value>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct DependsOn {
    condition: Condition,
}

#[derive(Debug, PartialEq, Deserialize)]
pub(super) struct NetworkConfig {
    /// Docker's name, which usually begins with that of the project.
    pub name: String,
    #[serde(default)]
    pub internal: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Condition {
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
    /// A forwarder reaches the cluster. The test runs the health check itself, because Docker's last result may be older
    /// than the cluster.
    #[serde(skip)]
    Forwards,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StartStep {
    pub service: String,
    pub condition: Condition,
    /// False if the service ran before the test, or an earlier step starts it.
    pub starts: bool,
}

/// The service to test, and how the command starts it.
pub(super) struct TestedService<'a> {
    pub name: &'a str,
    /// False with `--no-deps`.
    pub starts_dependencies: bool,
    /// Each is a `HOST:PORT` that leads to the cluster.
    pub kafka_addresses: &'a [String],
}

impl ComposeConfig {
    pub(super) fn forwarders(&self) -> impl Iterator<Item = &str> {
        self.services
            .iter()
            .filter(|(_, service)| service.labels.contains_key(FORWARDER_LABEL))
            .map(|(name, _)| name.as_str())
    }

    pub(super) fn environment_of(&self, service: &str) -> BTreeMap<String, String> {
        // The output of `config` is a compose file again, in which `$$` stands for `$`.
        self.services[service]
            .environment
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.as_ref()?.replace("$$", "$"))))
            .collect()
    }

    /// The names of the networks, and the values of `network_mode`, of all services.
    pub(super) fn all_networks(&self) -> Vec<String> {
        let names = self.networks.values().map(|network| network.name.clone());
        let modes = self
            .services
            .values()
            .filter_map(|service| service.network_mode.clone());
        names.chain(modes).collect()
    }

    pub(super) fn networks_of(&self, service: &str) -> Vec<&NetworkConfig> {
        self.services[service]
            .networks
            .keys()
            .filter_map(|key| self.networks.get(key))
            .collect()
    }

    /// The services that must be ready before the tested one starts, each after those that it depends on. `containers` are
    /// those of the project. Fails if one of them would disturb the test, or would have to be replaced.
    pub(super) fn plan(
        &self,
        tested: &TestedService<'_>,
        containers: &[Container],
    ) -> Result<Vec<StartStep>, ContainerError> {
        self.check_containers(tested, containers)?;
        let mut steps = Vec::new();
        for forwarder in self.forwarders() {
            self.add_steps(forwarder, Condition::Forwards, &mut steps);
        }
        if tested.starts_dependencies {
            self.add_dependencies(tested.name, &mut steps);
        }
        for step in &mut steps {
            let is_running = |container: &Container| {
                container.state.running && service_of(container) == step.service
            };
            step.starts &= !containers.iter().any(is_running);
        }
        Ok(steps)
    }

    fn check_containers(
        &self,
        tested: &TestedService<'_>,
        containers: &[Container],
    ) -> Result<(), ContainerError> {
        let others = || {
            containers
                .iter()
                .filter(|container| container.label(FORWARDER_LABEL).is_none())
        };
        if let Some(broker) = others().find(|container| self.is_forwarder(service_of(container))) {
            return Err(ContainerError::OldBroker(broker.short_name().to_owned()));
        }
        // A database may have the broker's address only because it shares a file of variables.
        let mut needed = Vec::new();
        self.add_dependencies(tested.name, &mut needed);
        let is_other_client = |container: &Container| {
            needed
                .iter()
                .all(|step| step.service != service_of(container))
                && tested
                    .kafka_addresses
                    .iter()
                    .any(|address| container.mentions(address))
        };
        let conflicting: Vec<_> = others()
            .filter(|container| container.state.running)
            .filter(|container| service_of(container) == tested.name || is_other_client(container))
            .map(|container| container.short_name().to_owned())
            .collect();
        if conflicting.is_empty() {
            return Ok(());
        }
        Err(ContainerError::ConflictingContainers(conflicting))
    }

    fn is_forwarder(&self, service: &str) -> bool {
        self.forwarders().any(|forwarder| forwarder == service)
    }

    /// Compose has checked that the dependencies form no cycle. An optional one may be missing.
    fn add_dependencies(&self, service: &str, steps: &mut Vec<StartStep>) {
        for (name, depends_on) in &self.services[service].depends_on {
            if self.services.contains_key(name) && !self.is_forwarder(name) {
                self.add_steps(name, depends_on.condition, steps);
            }
        }
    }

    fn add_steps(&self, service: &str, condition: Condition, steps: &mut Vec<StartStep>) {
        let starts = steps.iter().all(|step| step.service != service);
        if starts {
            self.add_dependencies(service, steps);
        }
        steps.push(StartStep {
            service: service.to_owned(),
            condition,
            starts,
        });
    }
}

fn service_of(container: &Container) -> &str {
    container.label(SERVICE_LABEL).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn container(service: &str, state: &str, variable: &str) -> Container {
        let container = json!({
            "Id": "1", "Name": format!("/shop-{service}-1"),
            "State": {"Running": state == "running", "Pid": 1, "ExitCode": 0, "Error": ""},
            "Config": {"Hostname": "1", "Env": [variable], "Labels": {SERVICE_LABEL: service}},
            "NetworkSettings": {},
        });
        serde_json::from_value(container).unwrap()
    }

    fn plan(containers: &[Container]) -> Result<Vec<StartStep>, ContainerError> {
        let on =
            |condition: &str| -> Value { json!({ "condition": format!("service_{condition}") }) };
        let config = json!({"name": "shop", "services": {
            "app": {"depends_on": {"db": on("started"), "kafka": on("healthy"), "migrate": on("completed_successfully")}},
            "migrate": {"depends_on": {"db": on("healthy")}},
            "db": {},
            "kafka": {"labels": {FORWARDER_LABEL: ""}},
            "ui": {},
        }});
        let tested = TestedService {
            name: "app",
            starts_dependencies: true,
            kafka_addresses: &["kafka:29092".into()],
        };
        serde_json::from_value::<ComposeConfig>(config)
            .unwrap()
            .plan(&tested, containers)
    }

    fn describe(steps: &[StartStep]) -> String {
        let describe = |step: &StartStep| {
            format!(
                "{}{} {:?}",
                if step.starts { "start " } else { "" },
                step.service,
                step.condition
            )
        };
        steps.iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn each_service_starts_once_and_after_the_conditions_of_its_dependencies() {
        assert_eq!(
            describe(&plan(&[container("db", "exited", "")]).unwrap()),
            "start kafka Forwards, start db Started, db Healthy, start migrate Completed"
        );
    }

    #[test]
    fn a_running_dependency_is_used_as_it_is() {
        let containers = [
            container("db", "running", "BROKERS=kafka:29092"),
            container("ui", "running", ""),
        ];
        assert_eq!(
            describe(&plan(&containers).unwrap()),
            "start kafka Forwards, db Started, db Healthy, start migrate Completed"
        );
    }

    #[test]
    fn the_running_service_and_other_kafka_clients_are_refused() {
        let containers = [
            container("app", "running", ""),
            container("ui", "running", "BROKERS=kafka:29092"),
        ];
        let refused = plan(&containers);
        assert!(
            matches!(refused, Err(ContainerError::ConflictingContainers(names)) if names == ["shop-app-1", "shop-ui-1"])
        );
    }

    #[test]
    fn the_stopped_container_of_a_real_broker_is_not_replaced() {
        let refused = plan(&[container("kafka", "exited", "")]);
        assert!(matches!(refused, Err(ContainerError::OldBroker(name)) if name == "shop-kafka-1"));
    }
}
