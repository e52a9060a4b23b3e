//! Scenarios that only wait. Those that need the cores are in `tests/alone`.

use crate::support::user::User;
use crate::support::verdict::assert_fails_for;

/// The scenario mostly waits for deadlines. With its low rate, it does not compete with other tests for the cores.
#[test]
fn the_failover_scenario_fails_if_every_offset_commit_is_rejected() {
    let user = User::new();
    user.up(&["--client-links"]);
    user.ok(&["net", "fail", "offset-commit", "UNKNOWN_SERVER_ERROR"]);
    let (_, envelope) = user.json(&[
        "scenario",
        "leader-failover",
        "--cluster",
        "dev",
        "--rate=100",
    ]);
    assert_fails_for("group commits", &envelope);
}
