//! Chooses the services of a compose file that chronik-dev replaces, and takes over their configuration.

use std::cmp::Reverse;
use std::path::Path;

use chronik_model::defaults;
use chronik_ports::RegistryPort;

use super::compose_file::Services;
use super::role::{ClassifiedService, Role};
use super::setup::ImportedSetup;

/// The services of a file, split into replaced and remaining.
pub(super) struct Replacement<'a> {
    pub replaced: Vec<&'a ClassifiedService<'a>>,
    /// These stay in containers.
    pub remaining: Vec<&'a ClassifiedService<'a>>,
}

/// `None` if no service is a broker. `mount` is the forwarders' directory, as the override has to name it.
pub(super) fn import(mut services: Services, mount: &Path) -> Option<ImportedSetup> {
    add_link_aliases(&mut services);
    let all: Vec<_> = services.values().map(ClassifiedService::new).collect();
    let replacement = Replacement::choose(&all)?;
    let mut setup = ImportedSetup::default();
    for service in &replacement.replaced {
        replacement.take_over(service, &mut setup);
    }
    for service in &replacement.remaining {
        replacement.describe_remaining(service, &mut setup);
        if service.role == Role::Client {
            setup.leave_ports_to(service.service);
        }
    }
    let published = replacement
        .remaining
        .iter()
        .flat_map(|other| other.service.ports.keys().copied());
    setup.avoid_default_ports(&published.collect());
    replacement.add_addresses(&mut setup);
    setup.has_forwarder = replacement.has_container_clients();
    setup.compose_override = Some(replacement.override_text(&setup.dialed, mount));
    Some(setup)
}

fn add_link_aliases(services: &mut Services) {
    let links: Vec<_> = services
        .values()
        .flat_map(|service| service.links.clone())
        .collect();
    for (name, alias) in links.iter().filter_map(|link| link.split_once(':')) {
        if let Some(service) = services.get_mut(name) {
            service.hosts.insert(alias.into());
        }
    }
}

impl<'a> Replacement<'a> {
    /// A project has one cluster. Of several, this takes the one that starts by default and has the most clients.
    fn choose(all: &'a [ClassifiedService<'a>]) -> Option<Self> {
        let first = all
            .iter()
            .filter(|service| service.role == Role::Broker)
            .min_by_key(|broker| {
                let clients = all
                    .iter()
                    .filter(|other| other.role != Role::Broker && other.dials(broker));
                (
                    !broker.service.profiles.is_empty(),
                    Reverse(clients.count()),
                    !broker.service.ports.contains_key(&defaults::PORT_BASE),
                )
            })?;
        let (replaced, remaining) = all.iter().partition(|other| {
            matches!(other.role, Role::Broker | Role::Controller)
                && (std::ptr::eq(first, *other) || first.shares_cluster_with(other))
        });
        let mut replacement = Self {
            replaced,
            remaining,
        };
        replacement.replace_if(|this, service| {
            matches!(service.role, Role::Registry | Role::TopicJob)
                && !this.uses_other_cluster(service)
        });
        replacement.replace_if(|this, service| {
            service.role == Role::ZooKeeper
                && this.users_of(service).is_empty()
                && this.is_own_zookeeper(service)
        });
        Some(replacement)
    }

    fn replace_if(&mut self, condition: impl Fn(&Self, &ClassifiedService<'a>) -> bool) {
        let (chosen, remaining): (Vec<_>, _) = self
            .remaining
            .iter()
            .partition(|service| condition(self, service));
        self.replaced.extend(chosen);
        self.remaining = remaining;
    }

    fn uses_other_cluster(&self, service: &ClassifiedService<'a>) -> bool {
        self.remaining
            .iter()
            .filter(|other| other.role == Role::Broker)
            .any(|broker| {
                service.dials(broker)
                    && !self
                        .replaced
                        .iter()
                        .any(|own| !own.service.hosts.is_disjoint(&broker.service.hosts))
            })
    }

    fn is_own_zookeeper(&self, zookeeper: &ClassifiedService<'a>) -> bool {
        self.replaced.iter().any(|broker| {
            broker.dials(zookeeper)
                || broker.service.depends_on.contains(&zookeeper.service.name)
                || broker.service.links.contains(&zookeeper.service.name)
        })
    }

    /// The remaining services that dial a ZooKeeper server, or another one of its ensemble.
    fn users_of(&self, zookeeper: &ClassifiedService<'a>) -> Vec<&str> {
        let ensemble = self
            .remaining
            .iter()
            .filter(|other| other.role == Role::ZooKeeper && other.dials(zookeeper));
        self.remaining
            .iter()
            .filter(|other| other.role != Role::ZooKeeper)
            .filter(|other| {
                other.dials(zookeeper) || ensemble.clone().any(|server| other.dials(server))
            })
            .map(|other| other.service.name.as_str())
            .collect()
    }

    fn take_over(&self, classified: &ClassifiedService<'a>, setup: &mut ImportedSetup) {
        let service = classified.service;
        let label = service.label();
        match classified.role {
            Role::Broker => {
                setup.security.add_users(&classified.configuration);
                setup.add_broker(&classified.properties, |port| service.published(port));
                warn_of_broker_scripts(classified, setup);
            }
            Role::Controller => setup
                .not_needed
                .add(&label, "each node is also a controller"),
            Role::ZooKeeper => setup.not_needed.add(&label, "there is no ZooKeeper"),
            Role::TopicJob
                if classified.script.acls.is_empty() && classified.script.users.is_empty() =>
            {
                setup.not_needed.add(&label, "`up` creates the topics");
            }
            Role::TopicJob => setup
                .not_needed
                .add(&label, "`up` creates the topics, users and ACLs"),
            Role::Registry => note_registry_settings(classified, setup),
            Role::Client => unreachable!("a client is not replaced"),
        }
        let on_host = classified
            .registry_ports
            .iter()
            .rev()
            .find_map(|port| service.published(*port));
        if !matches!(setup.registry, RegistryPort::Fixed(_))
            && !classified.registry_ports.is_empty()
        {
            setup.registry = on_host.map_or(RegistryPort::Planned, RegistryPort::Fixed);
        }
        self.add_script(classified, setup);
    }

    fn add_script(&self, classified: &ClassifiedService<'a>, setup: &mut ImportedSetup) {
        let label = classified.service.label();
        setup.warnings.extend(
            classified
                .warnings
                .iter()
                .map(|warning| format!("{label}: {warning}")),
        );
        if classified.role != Role::Broker && self.uses_other_cluster(classified) {
            return;
        }
        for command in &classified.script.unsupported {
            setup.not_supported.add(
                &format!("`{command}` in {label}"),
                "there is no admin API of Redpanda; see [security] for users and ACLs",
            );
        }
        setup
            .security
            .acls
            .extend(classified.script.acls.iter().cloned());
        for user in &classified.script.users {
            setup.warnings.extend(setup.security.add_scram_user(user));
        }
        for topic in &classified.script.topics {
            setup.add_topic(topic.clone());
        }
    }

    fn describe_remaining(&self, classified: &ClassifiedService<'a>, setup: &mut ImportedSetup) {
        let label = classified.service.label();
        let script = &classified.script;
        let reason = match classified.role {
            Role::ZooKeeper if self.is_own_zookeeper(classified) => {
                format!(
                    "used by {}, but it will have no data about this cluster",
                    self.users_of(classified).join(", ")
                )
            }
            Role::Broker | Role::Controller | Role::Registry | Role::TopicJob => {
                setup.warnings.insert("the file has several clusters; one is taken over, and the others stay in containers".into());
                "part of another cluster".into()
            }
            _ if script.has_unknown_topics => {
                "it creates topics that are computed at run time, so chronik.toml lacks them".into()
            }
            _ if !script.topics.is_empty() && !script.other_programs.is_empty() => format!(
                "it creates topics, but also runs {}",
                Vec::from_iter(script.other_programs.clone()).join(", ")
            ),
            _ => "the addresses stay the same".into(),
        };
        setup.in_containers.add(&label, &reason);
        if classified.role == Role::Client {
            self.add_script(classified, setup);
            if script.fails_if_topic_exists {
                setup.warnings.insert(format!("{label} creates topics that `up` has created before; add --if-not-exists to its script"));
            }
        }
    }
}

/// The container of a broker no longer runs, so nothing else will do this work.
fn warn_of_broker_scripts(broker: &ClassifiedService<'_>, setup: &mut ImportedSetup) {
    let label = broker.service.label();
    let script = &broker.script;
    if script.has_unknown_topics
        || script.topics.is_empty() && broker.configuration.contains("--create")
    {
        setup.warnings.insert(format!(
            "a script of {label} creates topics that were not imported; add them to chronik.toml"
        ));
    }
    if script.other_programs.contains("kafka-acls") {
        setup.warnings.insert(format!(
            "a script of {label} changes ACLs that were not imported; add them to chronik.toml"
        ));
    }
    for program in ["kafka-configs", "kafka-console-producer"]
        .into_iter()
        .filter(|program| script.other_programs.contains(*program))
    {
        setup.not_supported.add(
            &format!("`{program}` in {label}"),
            "use `config` and `seed` in [topics.NAME]",
        );
    }
}

fn note_registry_settings(registry: &ClassifiedService<'_>, setup: &mut ImportedSetup) {
    for (name, value) in &registry.service.environment {
        if name.ends_with("COMPATIBILITY_LEVEL") {
            setup
                .not_supported
                .add(name, "set `compatibility` in [schemas.SUBJECT]");
        } else if name.ends_with("AUTHENTICATION_METHOD")
            && value != "NONE"
            && !setup.security.add_registry_users(&registry.configuration)
        {
            setup.not_supported.add(
                name,
                "no password in clear text was found; add `registry_users` to [security]",
            );
        } else if name.ends_with("LISTENERS") && value.contains("https:") {
            setup.not_supported.add(name, "the registry has no TLS");
        }
    }
}
