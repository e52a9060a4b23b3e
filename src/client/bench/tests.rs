use std::path::Path;

use chronik_model::NodeId;

use super::*;
use crate::BrokerAddress;
use crate::fake::FakeCluster;
use crate::producer::ScheduledRecords;

fn plan(in_flight: u32, bootstrap: &[BrokerAddress], disk: &Path) -> BenchPlan {
    BenchPlan {
        bootstrap: bootstrap.to_vec(),
        messages: 1000,
        size: 100,
        in_flight,
        partitions: 3,
        disk: disk.to_owned(),
    }
}

async fn run(in_flight: u32) -> (FakeCluster, BenchReport) {
    let cluster = FakeCluster::start(3);
    let dir = tempfile::tempdir().unwrap();
    let plan = plan(in_flight, &cluster.addrs(), dir.path());
    let mut bench = Bench::prepare(plan).await.unwrap();
    assert_eq!(cluster.topics().len(), 1);
    let report = bench.run(Box::new(drop)).await.unwrap();
    bench.clean_up().await.unwrap();
    assert_eq!(cluster.topics(), [] as [String; 0]);
    (cluster, report)
}

#[tokio::test]
async fn the_benchmark_sends_records_in_batches_and_reports_all_of_them_as_acked() {
    let (_, report) = run(90).await;
    assert_eq!((report.messages, report.bytes), (1000, 100_000));
    assert_eq!((report.failed_attempts, report.given_up), (0, 0));
    assert!(report.records_per_batch > 20.0, "{report:?}");
    assert!(report.latency.unwrap().p50 <= report.latency.unwrap().max);
    assert!(report.messages_per_second() > 0.0);
    assert!(report.sync_p50.is_some());
}

#[test]
fn latency_percentiles_weight_each_batch_by_its_record_count() {
    let mut run = BenchRun::start(&plan(1, &[], Path::new("")));
    for (records, millis) in [(90, 20), (9, 300), (1, 5000)] {
        let range = RecordRange {
            partition: 0,
            first: 0,
            records,
        };
        run.note_ack(&Acked {
            range,
            base_offset: None,
            broker: NodeId(1),
            at: run.started + Duration::from_millis(millis),
            due: vec![ScheduledRecords {
                records,
                at: run.started,
            }],
        });
    }
    let found = run.percentiles().unwrap();
    let rounded = [found.p50, found.p95, found.p99].map(|time| time.as_millis());
    assert_eq!((rounded, found.max.as_millis()), ([20, 300, 300], 5000));
}

#[tokio::test]
async fn the_benchmark_sends_one_record_per_batch_if_only_one_may_be_in_flight() {
    let (cluster, report) = run(1).await;
    assert_eq!(report.messages, 1000);
    assert!(
        cluster
            .batch_record_counts()
            .iter()
            .all(|records| *records == 1)
    );
    assert!((report.records_per_batch - 1.0).abs() < f64::EPSILON);
}
