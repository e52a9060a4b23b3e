//! What `verdict` and the faults of clients see of the page, and of the commands that make the same changes.

use chronik_client::BrokerProfile;
use chronik_client::admin::Admin;
use serde_json::{Value, json};

use super::{JSON, LOCAL, PRODUCE, Page};
use crate::support::cluster::SOON;

impl Page {
    fn start_recorded() -> Self {
        Self::start_with("nodes = 1\n[topics.orders]", "--client-links")
    }

    fn change(&self, chore: &Value) {
        let response = self.send("POST /_ui/chores", &[LOCAL, JSON], &chore.to_string());
        assert_eq!(response.status, 200, "{chore}: {}", response.body);
    }

    fn change_orders(&self, action: &str) {
        self.change(&json!({ "action": action, "topic": "orders" }));
    }

    fn run(&self, command: &str) {
        self.user.script(&format!("chronik-dev {command}"));
    }

    /// Writes two records, of which the group `shop` reads and commits one.
    fn consume_half_of_orders(&self) {
        self.user.script(
            "seq 2 | chronik-dev produce orders; chronik-dev consume orders --group shop --from-beginning --max 1",
        );
    }

    /// The verdict must be PASS, without any finding.
    fn passing_verdict(&self) -> Value {
        let verdict = self.user.data(&["verdict"]);
        assert_eq!(verdict["findings"], json!([]), "{verdict}");
        verdict
    }
}

#[test]
fn records_that_the_page_has_deleted_do_not_count_as_lost() {
    let mut page = Page::start_recorded();
    for port in [page.port, page.node_port("search")] {
        page.port = port;
        page.user.script("seq 3 | chronik-dev produce orders");
        page.change_orders("empty_topic");
        page.user.script("seq 3 | chronik-dev produce orders");
        page.change_orders("delete_topic");
        page.change_orders("create_topic");
        page.user.script("echo last | chronik-dev produce orders");
        page.passing_verdict();
    }
}

#[test]
fn the_outputs_of_a_rule_do_not_count_as_lost_after_their_topic_was_deleted() {
    let page = Page::start_recorded();
    page.user.script(
        "chronik-dev topic create carts; \
         for topic in carts orders; do echo '{\"key\": \"1\", \"value\": 1}' | chronik-dev produce $topic --format json; done; \
         chronik-dev consume carts --group shop --from-beginning --max 1",
    );
    let verdict = "chronik-dev verdict --settle 100ms --expect 'carts -> orders'";
    page.user.expect(verdict, 0, "PASS");
    page.change_orders("delete_topic");
    page.user.expect(verdict, 7, "UNKNOWN");
}

#[test]
fn a_record_that_the_page_has_written_is_an_input_of_a_rule_but_no_output() {
    let page = Page::start_recorded();
    let typed = page.send(PRODUCE, &[LOCAL, JSON], r#"{"key": "1", "value": "1"}"#);
    assert_eq!(typed.status, 200);
    page.user.script(
        "chronik-dev topic create carts; echo 1:a | chronik-dev produce carts -K :; \
         for topic in carts orders; do chronik-dev consume $topic --group shop --from-beginning --max 1; done",
    );
    let verdict = |rule| format!("chronik-dev verdict --settle 100ms --expect '{rule}'");
    page.user.expect(&verdict("orders -> carts"), 0, "PASS");
    page.user.expect(
        &verdict("carts -> orders"),
        7,
        "produce to orders in the browser page",
    );
}

#[test]
fn a_change_during_the_check_of_a_rule_counts() {
    let page = Page::start_recorded();
    page.consume_half_of_orders();
    let verdict = |change| {
        format!(
            "chronik-dev verdict --settle 100ms --expect 'exec:chronik-dev {change}; echo 1 -> orders'"
        )
    };
    page.user.expect(
        &verdict("topic truncate orders"),
        7,
        "empty the topic orders",
    );
    page.user
        .expect(&verdict("reset"), 7, "was reset during the check");
}

#[test]
fn a_group_is_not_blamed_for_the_records_that_a_manual_change_has_made_it_skip() {
    let page = Page::start_recorded();
    let changes: [&dyn Fn(); 5] = [
        &|| page.change_orders("empty_topic"),
        &|| page.change(&json!({ "action": "reset_group", "group": "shop", "to": "latest" })),
        &|| page.run("topic truncate orders"),
        &|| page.run("group reset shop --to end"),
        &|| {
            page.run("group delete shop");
            // A group without offsets reads only new records.
            page.user.script(
                "chronik-dev consume orders --group shop --max 1 & \
                 while kill -0 $!; do echo new | chronik-dev produce orders; done",
            );
        },
    ];
    for (index, change) in changes.iter().enumerate() {
        page.run("reset");
        page.consume_half_of_orders();
        page.user.script("seq 3 | chronik-dev produce orders");
        change();
        page.consume_half_of_orders();
        let findings = page.user.data(&["verdict"])["findings"].to_string();
        assert!(!findings.contains("skipped-offsets"), "{index}: {findings}");
    }
}

#[test]
fn a_manual_change_leaves_a_rule_undecided_until_the_next_reset() {
    let page = Page::start_recorded();
    let verdict = "chronik-dev verdict --settle 100ms --expect 'carts -> mails'";
    // `orders` lies between two services.
    let copy = |key| {
        page.user.script(&format!(
            "for topic in carts orders mails; do echo {key}:a | chronik-dev produce $topic -K :; done; \
             for topic in carts orders; do chronik-dev consume $topic --group shop --from-beginning --max 1; done"
        ))
    };
    let changes: [(&str, &dyn Fn()); 9] = [
        ("reset the group", &|| {
            page.change(&json!({ "action": "reset_group", "group": "shop", "to": "earliest" }));
        }),
        ("empty the topic", &|| page.change_orders("empty_topic")),
        ("delete the topic", &|| page.change_orders("delete_topic")),
        ("produce to orders", &|| {
            page.send(PRODUCE, &[LOCAL, JSON], r#"{"key": "1", "value": "1"}"#);
        }),
        ("reset the group", &|| {
            page.run("group reset shop --to start");
        }),
        ("reset the group", &|| {
            page.user.script(
                "eval \"$(chronik-dev env)\"; chronik-dev group reset shop --to start -b $KAFKA_BOOTSTRAP_SERVERS",
            );
        }),
        ("delete the group", &|| page.run("group delete shop")),
        ("empty the topic", &|| page.run("topic truncate orders")),
        ("delete the topic", &|| page.run("topic delete orders")),
    ];
    let start_over = |key| {
        page.user.script(
            "chronik-dev reset; for topic in carts mails; do chronik-dev topic create $topic; done",
        );
        copy(key);
    };
    for (key, (reason, change)) in changes.iter().enumerate() {
        start_over(key);
        page.run("topic delete missing --if-exists");
        page.user.expect(verdict, 0, "PASS");
        change();
        page.user.expect(verdict, 7, reason);
    }
    let restart = "chronik-dev down; chronik-dev up -d --client-links";
    page.user.script(restart);
    page.user.expect(verdict, 7, "delete the topic orders");
    start_over(0);
    page.user.script(restart);
    copy(1);
    page.user.expect(verdict, 0, "PASS");
}

#[test]
fn the_recording_has_the_writes_of_the_page_but_not_its_reads_and_no_fault_hits_either() {
    let page = Page::start_recorded();
    page.user
        .script("for api in produce fetch; do chronik-dev net fail $api CORRUPT_MESSAGE; done");
    let too_large = json!({ "value": "x".repeat(1_500_000) }).to_string();
    for (body, status) in [(r#"{"value": "v"}"#, 200), (&too_large, 400)] {
        assert_eq!(page.send(PRODUCE, &[LOCAL, JSON], body).status, status);
    }
    assert_eq!(page.timestamps("filter=").len(), 1);
    let found = page.send("GET /orders/_count", &[LOCAL], "");
    assert!(found.body.contains(r#""count":1"#), "{}", found.body);

    // The page is no part of the application, so its record is no evidence for a PASS.
    let (code, mut envelope) = page.user.json(&["verdict"]);
    assert_eq!(code, 7, "{envelope}");
    let findings = &envelope["data"]["findings"];
    assert_eq!(findings.as_array().unwrap().len(), 1, "{findings}");
    assert!(
        findings.to_string().contains("no client produced"),
        "{findings}"
    );
    let clients = envelope["data"]["clients"].take();
    assert_eq!(clients.as_array().unwrap().len(), 1, "{clients}");
    assert_eq!(clients[0]["client_id"], "chronik-dev-page");
    assert_eq!([&clients[0]["acked"], &clients[0]["consumed"]], [1, 0]);
}

#[tokio::test]
async fn the_loss_of_a_record_that_the_page_has_written_fails_the_verdict() {
    let page = Page::start_recorded();
    assert_eq!(
        page.send(PRODUCE, &[LOCAL, JSON], r#"{"value": "v"}"#)
            .status,
        200
    );
    // This deletion passes no relay, so the recording takes it for a loss.
    let node = BrokerProfile::anonymous().on_loopback(page.node_port("kafka"));
    let admin = Admin::connect(&node, SOON).await.unwrap();
    admin.delete_topic("orders").await.unwrap();
    page.user.script("chronik-dev topic create orders");
    page.user
        .expect("chronik-dev verdict", 1, "lost by the cluster");
}
