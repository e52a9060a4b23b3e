//! Registers schemas during the faults, and checks that each acknowledged id keeps its schema.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::admin::BrokerAddresses;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use chronik_registry::client::RegistryClient;
use chronik_registry::schema::{Format, SchemaSource};
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use serde_json::{Value, json};

use crate::error::ScenarioError;
use crate::runner::ScenarioRun;

const REGISTER_EVERY: Duration = Duration::from_millis(200);

pub(super) struct SchemaWriter {
    registry: RegistryClient,
    brokers: BrokerAddresses,
    sent: u32,
    acked: Vec<(i32, SchemaSource)>,
}

impl SchemaWriter {
    /// Registers a first schema. Fails if that takes too long, or the supervisor does not answer.
    ///
    /// Returns `None` in the simulation, because the Schema Registry is a part of the supervisor.
    pub(super) async fn start(run: &mut ScenarioRun) -> Result<Option<Self>, ScenarioError> {
        if run.plan.simulation.is_some() {
            return Ok(None);
        }
        let status = run.nemesis()?.handle()?.quick_status().await?;
        let ports: Vec<_> = status.nodes.iter().map(|node| node.ports).collect();
        let security = run
            .nemesis()?
            .handle()?
            .dir()
            .load_spec()
            .ok()
            .flatten()
            .map_or_default(|spec| spec.security);
        let mut writer = Self {
            registry: RegistryClient::of(&ports, &security).expect("the scenario needs a registry"),
            brokers: BrokerAddresses::direct(
                &ports,
                run.cluster.brokers[&status.nodes[0].id].profile(),
            ),
            sent: 0,
            acked: Vec::new(),
        };
        writer.verify(run).await?;
        Ok(Some(writer))
    }

    /// Registers schemas until it is dropped. Errors are expected during faults.
    pub(super) async fn run(&mut self) {
        loop {
            drop(self.register().await);
            tokio::time::sleep(REGISTER_EVERY).await;
        }
    }

    async fn register(&mut self) -> Result<(), Unmet> {
        self.sent += 1;
        let schema = json!({ "type": "fixed", "name": "Digest", "size": self.sent }).to_string();
        let source = SchemaSource {
            schema_type: Format::Avro,
            schema,
            references: Vec::new(),
        };
        let id = self
            .registry
            .register(&format!("digest-{}", self.sent), &source)
            .await
            .map_err(Unmet::observed)?;
        self.acked.push((id, source));
        Ok(())
    }

    /// Compares the acks with the topic, because the registry answers from its memory. Fails on a timeout.
    pub(super) async fn verify(&mut self, run: &ScenarioRun) -> Result<(), ScenarioError> {
        let stored = poll_until(
            "the registry stores a schema",
            run.progress_timeout(),
            async || {
                self.register().await?;
                self.read_topic().await
            },
        )
        .await?;
        let changed = self
            .acked
            .iter()
            .find(|(id, source)| stored.get(&i64::from(*id)) != Some(&json!(source)));
        run.expect(
            "each acked schema id keeps its schema",
            changed.map_or(Ok(()), |(id, _)| {
                Err(unmet!("{SCHEMAS_TOPIC} lacks the schema with id {id}"))
            }),
        );
        Ok(())
    }

    async fn read_topic(&self) -> Result<BTreeMap<i64, Value>, Unmet> {
        let admin = self.brokers.connect().await?;
        let ranges = admin.offset_ranges(SCHEMAS_TOPIC, None).await?;
        let records = admin
            .last_records(SCHEMAS_TOPIC, &ranges, u32::MAX as usize)
            .await?;
        Ok(records
            .iter()
            .rev()
            .filter_map(|(_, record)| serde_json::from_slice::<Value>(record.value.as_ref()?).ok())
            .filter_map(|mut change| {
                Some((
                    change["schema"][0].as_i64()?,
                    change["schema"][1]["source"].take(),
                ))
            })
            .collect())
    }
}
