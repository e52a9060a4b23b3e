use std::fs;
use std::path::Path;
use std::time::SystemTime;

use chronik_test::{Cluster, Error, EvidenceOptions, Options, Topic};

#[test]
fn evidence_has_the_faults_and_rules_of_one_test() -> Result<(), Error> {
    let cluster = Cluster::start(Options {
        topics: &[Topic::new("orders"), Topic::new("invoices")],
        ..Options::default()
    })?;
    cluster.command(&["produce", "orders", "--count=1", "--key=1"])?;
    cluster.kill("1")?;
    cluster.heal()?;
    let verdict = cluster.verdict(&["--expect", "orders -> invoices", "--settle", "1s"])?;
    assert!(!verdict.passed());
    let mut options = EvidenceOptions {
        since: None,
        directory: Some(Path::new(env!("CARGO_TARGET_TMPDIR"))),
    };
    let first = cluster.evidence(options);

    options.since = Some(SystemTime::now());
    cluster.kill("2")?;
    let second = cluster.evidence(options);
    options.directory = Some(Path::new("/dev/null"));
    let unwritten = cluster.evidence(options);
    cluster.close();

    assert!(first.contains("kill node-1"), "{first}");
    assert!(read_report(&first).contains("invoices"));
    assert!(!read_report(&second).contains("invoices"));
    assert!(unwritten.starts_with("no evidence"), "{unwritten}");
    assert!(second.contains("kill node-2, still active"), "{second}");
    assert!(!second.contains("kill node-1"), "{second}");
    Ok(())
}

/// The last line ends with the path.
fn read_report(evidence: &str) -> String {
    let (_, path) = evidence.rsplit_once("  ").expect(evidence);
    fs::read_to_string(path).expect(evidence)
}
