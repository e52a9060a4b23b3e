//! Lets the test go on after a failure, such as a known defect of a library, or a failure that the user has accepted.

use chronik_supervisor::HealScope;
use tokio::time::Instant;

use super::{Harness, Load};
use crate::crash_test::Round;
use crate::crash_test::error::{Outcome, RoundEnd, end_with, status_so_far};
use crate::crash_test::feed::Input;
use crate::crash_test::wait_limits::{MAX_DEFECTS_IN_A_ROW, MOMENT};
use crate::known_defects::{FoundDefect, Harm};
use crate::round::RoundStatus;

impl Harness<'_> {
    /// Like [`status_so_far`]. But if `outcome` is a known defect of a library, it adds the defect to the notes, and
    /// restarts the service. The round fails if the service does not recover.
    pub(crate) async fn recover_from_defects(
        &mut self,
        mut outcome: Outcome,
    ) -> Outcome<RoundStatus> {
        let mut count = 0;
        while let Err(RoundEnd::Defect(defect)) = outcome {
            self.note_defect(&defect);
            count += 1;
            let failure = Err(RoundEnd::Status(RoundStatus::Failed(
                defect.message.clone(),
            )));
            outcome = match defect.harm {
                _ if count == MAX_DEFECTS_IN_A_ROW => failure,
                Harm::CrashLoop => failure,
                Harm::WrongRecords => self.start_over().await,
                Harm::Stall | Harm::Exit => self.restart_and_catch_up().await,
            };
        }
        status_so_far(outcome)
    }

    /// Starts over if `outcome` is a failure that the user has accepted for this round. The round fails all the same if the
    /// service does not recover, because no later round could be judged.
    pub(crate) async fn accept_known_failure(&mut self, round: Round, outcome: Outcome) -> Outcome {
        let is_known = self.plan.rounds.known_failures.contains(&round);
        let reason = match &outcome {
            Err(RoundEnd::Status(RoundStatus::Failed(reason))) if is_known => reason,
            _ => return outcome,
        };
        if !self.recover_from_failure().await? {
            let why = format!(
                "{reason}; this failure is accepted, but the service did not work again after a restart, so skip the round instead"
            );
            return end_with(RoundStatus::Failed(why));
        }
        end_with(RoundStatus::KnownFailure(reason.to_owned()))
    }

    /// Ends all faults, and starts over. Returns whether the service handles new inputs correctly again.
    pub(crate) async fn recover_from_failure(&mut self) -> Outcome<bool> {
        self.mark("start over after a failure");
        // A killed broker comes back first, because the members of the service are removed through their coordinator.
        self.environment.heal(HealScope::All).await?;
        match self.start_over().await {
            Ok(()) => Ok(true),
            Err(RoundEnd::Status(_) | RoundEnd::Defect(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn note_defect(&mut self, defect: &FoundDefect) {
        self.checker.defects_handled_until = self.cluster_started.elapsed();
        self.mark(&defect.message);
        self.round_notes.note_defect(defect);
    }

    async fn restart_and_catch_up(&mut self) -> Outcome {
        self.kill_and_restart().await?;
        self.catch_up().await
    }

    /// Restarts the service, and lets it catch up. Later checks ignore all records and traffic up to that point.
    pub(crate) async fn start_over(&mut self) -> Outcome {
        self.kill_and_restart().await?;
        self.ignore_pending_outputs().await?;
        self.catch_up().await
    }

    /// Makes later checks ignore all records so far, and the outputs that the service has yet to write for them.
    pub(super) async fn ignore_pending_outputs(&mut self) -> Outcome {
        self.ignore_earlier_records().await?;
        // The service does its earlier work first, so those outputs precede the outputs of these inputs.
        self.feed(Input::Burst)?;
        self.wait_for_outputs().await?;
        self.pass_time(Load::Idle, 2 * MOMENT).await?;
        self.ignore_earlier_records().await
    }

    pub(super) async fn ignore_earlier_records(&mut self) -> Outcome {
        self.wait_for("the feed", Load::Idle, Self::is_fed).await?;
        let now = self.check().await?.recording.traffic.now;
        self.checker.ignore_everything_before(now);
        Ok(())
    }

    /// Waits until each input has an output, whatever else the checks find. The next check reports a timeout.
    pub(crate) async fn wait_for_outputs(&mut self) -> Outcome {
        let deadline = Instant::now() + self.wait_limits().for_step();
        self.wait_for("the feed", Load::Idle, Self::is_fed).await?;
        while !self.has_all_outputs().await? && Instant::now() < deadline {
            self.pass_time(Load::Idle, MOMENT / 2).await?;
        }
        Ok(())
    }

    /// Whether the feed has ended, and each input has an output.
    pub(crate) async fn has_all_outputs(&mut self) -> Outcome<bool> {
        Ok(self.is_fed()
            && self
                .check()
                .await?
                .rules
                .iter()
                .all(|rule| rule.done == rule.keys))
    }
}
