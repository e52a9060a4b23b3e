//! Requests that an ACL has denied.

use chronik_model::Refusal;
use chronik_model::acl::{Acl, Denial, Operation, Principal};
use chronik_supervisor::{ClientFault, FaultApi, KafkaError};

use super::*;

fn denied_write(topic: &str) -> Refusal {
    let denial = Denial {
        is_administrative: false,
        needed: Acl::allowing(Principal::user("shop"), Operation::Write.topic(topic)),
        denied_by: None,
    };
    Refusal::Denied(denial.into())
}

#[test]
fn a_denial_replaces_the_finding_of_no_traffic_only_if_it_fails_the_verdict() {
    let denied = run().with(|run| run.traffic.refusals.push(denied_write("out")));
    assert_eq!(
        denied.clone().finds(&[Denied]).conclusion(),
        Conclusion::Fail
    );
    let expected = denied.with(|run| run.options.allowed.push(Denied));
    assert_eq!(
        expected.finds(&[NoTraffic, Denied]).conclusion(),
        Conclusion::Unknown
    );
}

#[test]
fn an_allowed_denial_excuses_only_the_records_that_were_denied() {
    let denied = BatchResult::Unacked {
        error: Some(chronik_client::ErrorCode::TOPIC_AUTHORIZATION_FAILED.0),
        digests: vec![b'a'.into()],
    };
    run().acked("c").sent("a", denied.clone()).finds(&[Unacked]);
    let allowing = run().with(|run| run.options.allowed.push(Denied));
    let expected = allowing.clone().acked("c").sent("a", denied.clone());
    expected.clone().finds(&[]);
    expected.failed("b").finds(&[Unacked]);

    // A denied record is no evidence for a PASS.
    allowing
        .clone()
        .sent("a", denied.clone())
        .finds(&[NoTraffic]);
    let killed = allowing
        .acked("c")
        .after(1)
        .requests(RunFault::LeaderKill)
        .fault(KILL);
    killed.clone().acked("a").finds(&[]);
    killed.sent("a", denied).finds(&[NoFault]);
}

#[test]
fn a_write_with_acks_0_is_no_evidence_if_its_topic_was_denied() {
    let unconfirmed = run().failed("a").with(|run| {
        run.traffic.batches[0].acks = 0;
        run.options.allowed.extend([Denied, Unacked]);
    });
    assert_eq!(unconfirmed.clone().report().conclusion(), Conclusion::Pass);
    let unrelated = unconfirmed
        .clone()
        .with(|run| run.traffic.refusals.push(denied_write("audit")));
    assert_eq!(unrelated.report().conclusion(), Conclusion::Pass);
    let denied = unconfirmed.with(|run| run.traffic.refusals.push(denied_write("out")));
    assert_eq!(denied.report().conclusion(), Conclusion::Unknown);
}

#[test]
fn an_unconfirmed_error_is_no_evidence_if_the_test_expects_denials() {
    let error = KafkaError::all_of(FaultApi::Produce)
        .next()
        .unwrap()
        .effect(None, Some(1));
    let hit = run()
        .acked("a")
        .requests(RunFault::Retry(FaultApi::Produce))
        .fault(Fault::Client(ClientFault::for_all(error)));
    let expect_denials = |run: Run| run.with(|run| run.options.allowed.push(Denied));
    expect_denials(hit.clone()).finds(&[]);

    let unconfirmed =
        hit.with(|run| run.traffic.unconfirmed_faults = [run.traffic.faults[0].id].into());
    unconfirmed.clone().finds(&[]);
    expect_denials(unconfirmed).finds(&[NoFault]);
}
