//! Fills in the templates of an engine file for one node.

use std::net::Ipv4Addr;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_model::engine::ExternalEngine;
use chronik_model::template::Template;
use chronik_model::{ClusterSpec, NodeId, Service, Settings};

use crate::process::spawn::EngineCommand;
use crate::relay::peers::relay_ip;
use crate::state_dir::ClusterDir;

pub(crate) struct NodeTemplates<'a> {
    pub engine: &'a ExternalEngine,
    pub spec: &'a ClusterSpec,
    pub dir: &'a ClusterDir,
    pub node: NodeId,
}

impl NodeTemplates<'_> {
    /// Returns the name and content of each file that an external broker needs to run as this node, with the
    /// placeholders filled in.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, String)> {
        self.engine
            .file
            .files
            .iter()
            .map(|(name, text)| (name.get_ref().as_str(), self.fill(text, self.node)))
    }

    /// Builds the command line and environment that start this node. Includes the command that formats the node's
    /// storage, unless the storage is already formatted.
    pub(crate) fn command(&self) -> EngineCommand {
        let file = &self.engine.file;
        let directory = self.dir.node(self.node);
        let expand = |template| self.fill(template, self.node);
        let format = file
            .format
            .iter()
            .filter(|step| !directory.join(expand(&step.unless)).exists());
        // A name with `{id}` gives one variable for each node. Any other name keeps the last value,
        // which is that of this node.
        let env = self.spec.node_ids().chain([self.node]).flat_map(|node| {
            file.env
                .iter()
                .map(move |(name, value)| (self.fill(name, node), self.fill(value, node)))
        });
        EngineCommand {
            parent_pid: std::process::id(),
            format: format.flat_map(|step| &step.command).map(expand).collect(),
            command: file.command.iter().map(expand).collect(),
            env: env.collect(),
            directory,
        }
    }

    fn fill(&self, template: &Template, of: NodeId) -> String {
        template.fill(|name| match self.engine.file.lists.get(name) {
            Some(list) => self.list(&list.separator, |peer| {
                list.each.fill(|name| self.value(name, peer))
            }),
            None => self.value(name, of),
        })
    }

    fn list(&self, separator: &str, each: impl Fn(NodeId) -> String) -> String {
        let entries: Vec<String> = self.spec.node_ids().map(each).collect();
        entries.join(separator)
    }

    /// The value of a placeholder for the node `of`, as `self.node` sees it.
    fn value(&self, name: &str, of: NodeId) -> String {
        let spec = self.spec;
        let source = &self.engine.source;
        let path = |path: &Path| path.display().to_string();
        let replicas = Settings::default().replication_factor(spec.node_count());
        match name {
            "id" => of.0.to_string(),
            "address" => self.address(of).to_string(),
            "dir" => path(&self.dir.node(of)),
            "data" => path(&self.dir.node_data(of)),
            "nodes" => spec.node_count().to_string(),
            "replicas" => replicas.to_string(),
            "min_insync" => Settings::default()
                .min_insync_replicas(replicas)
                .to_string(),
            "cluster_id" => BASE64_URL_SAFE_NO_PAD.encode(spec.id.0),
            "hostname" => path(nix::unistd::gethostname().unwrap_or_default().as_ref()),
            "settings" => spec
                .settings
                .iter()
                .flat_map(|(key, value)| [key, "=", value, "\n"])
                .collect(),
            "memory" => self.engine.file.memory.clone().unwrap_or_default(),
            "bin" => source.bin.as_deref().map_or_default(path),
            "home" => source.home.as_deref().map_or_default(path),
            "peers" => self.list(",", |peer| {
                let address = self.address(peer);
                let port = spec.ports.ports_of(peer).raft;
                format!("{}@{address}:{port}", peer.0)
            }),
            port => {
                let service = Service::ALL
                    .into_iter()
                    .find(|service| service.name() == port);
                service
                    .and_then(|service| spec.ports.ports_of(of).of(service))
                    .expect("the plan has each port that the file uses")
                    .to_string()
            }
        }
    }

    fn address(&self, to: NodeId) -> Ipv4Addr {
        if self.spec.direct || to == self.node {
            return Ipv4Addr::LOCALHOST;
        }
        relay_ip(self.node, to)
    }
}
