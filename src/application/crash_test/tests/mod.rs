//! Runs each round against a correct and a faulty model of a service, on a paused clock.
//!
//! The harness, the feed, the relay of a dependency and the checks are the real ones. A faulty model passes the round
//! without a fault, so its test fails if a round no longer injects its fault.

mod client;
mod cluster;
mod group;
mod launcher;
mod rounds;
mod service;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_registry::client::{Encoder, SubjectSchema};
use chronik_registry::schema::{Bundle, Format, SchemaSource};

use self::cluster::{ModelCluster, PARTITIONS};
use self::service::{Mistake, ModelService, Output};
use self::store::ModelStore;
use super::feed::{Feed, TopicFormat};
use super::harness::Testbed;
use super::{CrashTest, CrashTestPlan, Dependency, FeedPlan, RoundChoice, STEP_TIMEOUT};
use crate::VerdictOptions;
use crate::report::ApplicationReport;

/// A service, and the options of its test.
#[derive(Debug, Clone, Copy)]
struct Subject {
    output: Output,
    mistake: Option<Mistake>,
    rule: &'static str,
    max_instances: u32,
    has_schema: bool,
}

const AT_LEAST_ONCE: Subject = Subject {
    output: Output::Topic,
    mistake: None,
    rule: "in.id -> out.id",
    max_instances: 2,
    has_schema: false,
};
const EXACTLY_ONCE: Subject = Subject {
    output: Output::Transactions,
    rule: "in.id => out.id",
    ..AT_LEAST_ONCE
};
const SINK: Subject = Subject {
    output: Output::Store,
    rule: "in.id => exec:ids",
    ..AT_LEAST_ONCE
};

impl Subject {
    fn with(self, mistake: Mistake) -> Self {
        Self {
            mistake: Some(mistake),
            ..self
        }
    }

    fn plan(self, only: &[&str]) -> CrashTestPlan {
        let database = (self.output == Output::Store)
            .then(|| Dependency::parse("5433:5432", |_| None).unwrap());
        CrashTestPlan {
            topics: BTreeMap::from(["in", "out"].map(|topic| (topic.into(), PARTITIONS as u32))),
            feed: FeedPlan {
                topics: [("in".into(), Vec::new())].into(),
                command: None,
            },
            options: VerdictOptions {
                rules: vec![self.rule.parse().unwrap()],
                settle: Duration::from_secs(10),
                ..VerdictOptions::default()
            },
            rounds: RoundChoice {
                only: only.iter().map(|name| name.parse().unwrap()).collect(),
                also: Vec::new(),
            },
            dependencies: Vec::from_iter(database),
            reset: None,
            timeout: STEP_TIMEOUT,
        }
    }

    fn testbed(self, plan: &CrashTestPlan) -> Testbed<'_> {
        let cluster = ModelCluster::new(&plan.options.rules);
        let store = ModelStore::new(cluster.clone());
        let format = TopicFormat {
            partitions: PARTITIONS as u32,
            encoder: Encoder {
                key: None,
                value: self.has_schema.then(any_json),
            },
        };
        Testbed {
            feed: Feed::new(plan, vec![("in", format)], None),
            relays: plan
                .dependencies
                .iter()
                .map(|_| store.relay.clone())
                .collect(),
            environment: Box::new(cluster.clone()),
            launcher: Box::new(ModelService {
                output: self.output,
                mistake: self.mistake,
                max_instances: self.max_instances,
                cluster,
                store,
                disk: Arc::default(),
            }),
        }
    }

    /// Runs these rounds after the first, or all default rounds if there are none.
    async fn test(self, only: &[&str]) -> ApplicationReport {
        println!("testing {self:?}");
        let plan = self.plan(only);
        let mut test = CrashTest::start_on(&plan, self.testbed(&plan))
            .await
            .unwrap();
        while let Some(round) = test.next_round() {
            test.execute_round(round).await.unwrap();
        }
        test.finish().await.unwrap()
    }
}

fn any_json() -> SubjectSchema {
    let source = SchemaSource {
        schema_type: Format::Json,
        schema: "{}".into(),
        references: Vec::new(),
    };
    SubjectSchema {
        subject: "in-value".into(),
        id: 1,
        schema: Bundle::collect(&source, &|_| None)
            .unwrap()
            .parse()
            .unwrap(),
    }
}

/// The name of each round's result, in the order of the rounds.
fn results(report: &ApplicationReport) -> Vec<&'static str> {
    let rounds = &report.recording.crash_test.as_ref().unwrap().rounds;
    rounds.iter().map(|round| round.status.name()).collect()
}
