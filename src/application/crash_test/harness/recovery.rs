//! Lets the test go on after a failure that is not the service's own mistake, such as a known defect of its library.

use tokio::time::Instant;

use super::{Harness, Load};
use crate::crash_test::error::{Outcome, RoundEnd, end_with, status_so_far};
use crate::crash_test::feed::Input;
use crate::crash_test::wait_limits::MOMENT;
use crate::known_defects::{FoundDefect, Harm};
use crate::round::RoundStatus;

/// A service that meets this many defects in a row does not recover from them.
const MAX_DEFECTS_IN_A_ROW: usize = 4;

impl Harness<'_> {
    /// If a known defect has ended a part of a round, notes that defect, and gets the service working again. The part then
    /// has a status that does not end the test.
    pub(crate) async fn go_on_after_defects(&mut self, mut outcome: Outcome) -> Outcome {
        let mut worst = RoundStatus::Passed;
        for count in 1.. {
            let Err(RoundEnd::Defect(defect)) = outcome else {
                break;
            };
            self.note_defect(&defect);
            if defect.harm == Harm::CrashLoop || count == MAX_DEFECTS_IN_A_ROW {
                return Err(RoundEnd::Status(RoundStatus::Failed(defect.message)));
            }
            outcome = match defect.harm {
                Harm::WrongRecords => self.start_over().await,
                _ => self.restart_and_catch_up().await,
            };
            worst = worst.or_worse(if defect.is_error {
                RoundStatus::LibraryDefect(defect.message)
            } else {
                RoundStatus::Warned(defect.message)
            });
        }
        end_with(worst.or_worse(status_so_far(outcome)?))
    }

    fn note_defect(&mut self, defect: &FoundDefect) {
        self.checker.defects_handled_until = self.cluster_started.elapsed();
        self.mark(&defect.message);
        if self
            .notes
            .defects
            .iter()
            .all(|known| known.message != defect.message)
        {
            self.notes.defects.push(defect.clone());
            self.notes.defect_fault = self.notes.last_fault;
        }
    }

    async fn restart_and_catch_up(&mut self) -> Outcome {
        self.kill_and_restart().await?;
        self.catch_up().await
    }

    /// Restarts the service, and lets it catch up. Later checks ignore all records and traffic up to that point.
    pub(crate) async fn start_over(&mut self) -> Outcome {
        self.kill_and_restart().await?;
        self.ignore_earlier_records().await?;
        // The service repeats its uncommitted work first, so those outputs precede the outputs of these inputs.
        self.feed(Input::Burst)?;
        self.wait_for_outputs().await?;
        self.pass_time(Load::Idle, 2 * MOMENT).await?;
        self.ignore_earlier_records().await?;
        self.catch_up().await
    }

    async fn ignore_earlier_records(&mut self) -> Outcome {
        self.wait_for("the feed", Load::Idle, Self::is_fed).await?;
        let now = self.check().await?.recording.traffic.now;
        self.checker.ignore_everything_before(now);
        Ok(())
    }

    /// Waits until each input has an output, whatever else the checks find. The next check reports a timeout.
    async fn wait_for_outputs(&mut self) -> Outcome {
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
