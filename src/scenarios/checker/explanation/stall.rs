//! Explains a long wait of a client by the requests that it sent in that time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::NodeId;
use chronik_report::{Explanation, Mark, Step};

use super::{MAX_OF_KIND, add_faults_and_leaders, client_step, leader_changes};
use crate::history::{
    ClientSpan, CommitOutcome, History, LoadClient, Micros, ReadAnswer, RecordedFault, Records,
    TopicPartition,
};
use crate::metrics::{Gap, stops_node};

/// After a longer pause between two requests, the client itself may have caused the wait.
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(500);

const ELECTION_FIX: &str = "When a leader fails, another in-sync replica must take over in time. The logs of the other nodes \
    show when they noticed the failure, and what delayed the election.";
const SERVICE_FIX: &str = "A leader must serve its clients as soon as Metadata names it. The log of that node shows what it did \
    instead.";

/// One wait of one client in one partition.
struct Stall<'a> {
    history: &'a History,
    span: &'a ClientSpan,
    during: Range<Micros>,
    /// The client's requests that ended during the wait, sorted by their end.
    requests: Vec<Request>,
}

struct Request {
    sent: Micros,
    answered: Micros,
    node: NodeId,
    response: Response,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Response {
    /// An ack, an accepted commit, or records.
    Served,
    NoRecords,
    Error(i16),
    /// The connection failed, or the client gave up.
    Missing,
}

/// Explains the wait `gap` of the client in `span`. Names a cause only if it accounts for most of the wait.
pub(in crate::checker) fn explain_stall(
    history: &History,
    span: &ClientSpan,
    gap: &Gap,
) -> Explanation {
    let during = gap.during.clone();
    let mut requests = requests_of(history, span.client, span.partition);
    requests.retain(|request| during.start < request.answered && request.answered <= during.end);
    requests.sort_by_key(|request| request.answered);
    let stall = Stall {
        history,
        span,
        during,
        requests,
    };
    // No node is blamed if the scenario allowed a part of the wait, for example while there was no majority.
    let is_partly_allowed = gap.length < gap.during.end.since(gap.during.start);
    let (cause, fix) = stall.cause().filter(|_| !is_partly_allowed).unzip();
    Explanation {
        steps: stall.steps(),
        cause,
        fix: fix.map(String::from),
        ..Explanation::default()
    }
}

fn requests_of(history: &History, client: LoadClient, partition: TopicPartition) -> Vec<Request> {
    let request = |sent, answered, node, response| Request {
        sent,
        answered,
        node,
        response,
    };
    match client {
        LoadClient::Producer { id, .. } => history
            .attempts
            .iter()
            .filter(|attempt| attempt.client == id && attempt.partition == partition)
            .map(|attempt| {
                let response = match attempt.code() {
                    _ if attempt.is_acked() => Response::Served,
                    Some(code) => Response::Error(code),
                    None => Response::Missing,
                };
                request(attempt.sent, attempt.answered, attempt.broker, response)
            })
            .collect(),
        LoadClient::Consumer(_) | LoadClient::GroupReads => history
            .reads
            .iter()
            .filter(|read| read.partition == partition)
            .filter(|read| match client {
                LoadClient::Consumer(id) => read.client == id,
                _ => read.is_by_group(),
            })
            .map(|read| request(read.sent, read.answered, read.broker, (&read.answer).into()))
            .collect(),
        LoadClient::GroupCommits => history
            .commits
            .iter()
            .filter(|commit| commit.partition == partition)
            .map(|commit| {
                let response = (&commit.outcome).into();
                request(commit.sent, commit.answered, commit.broker, response)
            })
            .collect(),
        LoadClient::ReadCommitted(node) => history
            .stable_reads
            .iter()
            .filter(|read| read.goal.is_none() && (read.node, read.partition) == (node, partition))
            .map(|read| request(read.sent, read.answered, node, (&read.records).into()))
            .collect(),
    }
}

impl From<&Records> for Response {
    fn from(records: &Records) -> Self {
        match records.count() {
            0 => Self::NoRecords,
            _ => Self::Served,
        }
    }
}

impl From<&ReadAnswer> for Response {
    fn from(answer: &ReadAnswer) -> Self {
        match answer {
            ReadAnswer::Records { records, .. } => records.into(),
            ReadAnswer::Error { code } => Self::Error(*code),
            ReadAnswer::Lost { .. } => Self::Missing,
        }
    }
}

impl From<&CommitOutcome> for Response {
    fn from(outcome: &CommitOutcome) -> Self {
        match outcome {
            CommitOutcome::Ok => Self::Served,
            CommitOutcome::Failed { code } => Self::Error(*code),
            CommitOutcome::Unknown { .. } => Self::Missing,
        }
    }
}

impl Stall<'_> {
    /// The client as the subject of a sentence.
    fn client(&self) -> String {
        match self.span.client {
            LoadClient::GroupReads | LoadClient::GroupCommits => "the group".into(),
            client => format!("the {}", client.kind()),
        }
    }

    /// What the client waits for.
    fn goal(&self) -> &'static str {
        match self.span.client {
            LoadClient::Producer { .. } => "an ack",
            LoadClient::GroupCommits => "an accepted commit",
            _ => "records",
        }
    }

    fn steps(&self) -> Vec<Step> {
        let partition = self.history.name_of(self.span.partition);
        let beginning = format!(
            "{} begins to wait for {} in {partition}",
            self.client(),
            self.goal()
        );
        let mut steps = vec![client_step(self.during.start, beginning, None)];
        steps.extend(self.response_steps());
        steps.push(self.last_step());
        add_faults_and_leaders(self.history, self.span.partition, &mut steps);
        steps
    }

    /// Groups the requests by node and response, and returns a step for each of the longest groups.
    fn response_steps(&self) -> Vec<Step> {
        let mut by_response = BTreeMap::<_, Vec<&Request>>::new();
        for request in &self.requests {
            if request.response != Response::Served {
                let key = (request.node, request.response);
                by_response.entry(key).or_default().push(request);
            }
        }
        let mut series: Vec<_> = by_response.into_values().collect();
        series.sort_by_key(|requests| {
            Reverse(
                requests[requests.len() - 1]
                    .answered
                    .since(requests[0].sent),
            )
        });
        series
            .iter()
            .take(MAX_OF_KIND)
            .map(|requests| {
                let mut step = self.response_step(requests[0]);
                if let [_, .., last] = requests[..] {
                    step.text = format!(
                        "{}, {} times until {}",
                        step.text,
                        requests.len(),
                        last.answered
                    );
                }
                step
            })
            .collect()
    }

    fn response_step(&self, request: &Request) -> Step {
        let response = match request.response {
            Response::Served => self.goal().into(),
            Response::NoRecords => "no records".into(),
            Response::Error(code) => ErrorCode(code).to_string(),
            Response::Missing => "no response".into(),
        };
        let text = format!("{} gets {response} from {}", self.client(), request.node);
        Step {
            has_failed: matches!(request.response, Response::Error(_) | Response::Missing),
            ..client_step(request.answered, text, Some(request.node))
        }
    }

    fn last_step(&self) -> Step {
        let end = self.during.end;
        let served = self
            .requests
            .iter()
            .find(|request| request.answered == end && request.response == Response::Served);
        if let Some(request) = served {
            return self.response_step(request).marked(Mark::TooLate);
        }
        let text = format!("{} still waits for {}", self.client(), self.goal());
        client_step(end, text, None).marked(Mark::Wrong)
    }

    /// Returns the cause and its fix. Groups and transactions also depend on a coordinator, whose state is not recorded.
    fn cause(&self) -> Option<(String, &'static str)> {
        let needs_only_the_leader = matches!(
            self.span.client,
            LoadClient::Producer { .. } | LoadClient::Consumer(_)
        );
        if !needs_only_the_leader {
            return None;
        }
        let late_election = self.late_election().map(|cause| (cause, ELECTION_FIX));
        late_election.or_else(|| self.late_leader().map(|cause| (cause, SERVICE_FIX)))
    }

    /// The length of `period` in seconds, if it is more than half of the wait.
    fn seconds_if_decisive(&self, period: Range<Micros>) -> Option<f64> {
        let Range { start, end } = self.during;
        let length = period.end.min(end).since(period.start.max(start));
        (2 * length > end.since(start)).then_some(length.as_secs_f64())
    }

    /// A fault stopped the leader, and the partition had no other one for most of the wait.
    fn late_election(&self) -> Option<String> {
        self.history.faults.iter().find_map(|fault| {
            let (earlier, later): (Vec<_>, Vec<_>) =
                leader_changes(self.history, self.span.partition)
                    .partition(|change| change.at <= fault.began.at);
            let leader = earlier.last()?.leader;
            let elected = later.first().map_or(Micros::MAX, |change| change.at);
            let end = elected.min(fault.ended.unwrap_or(Micros::MAX));
            let seconds = self.seconds_if_decisive(fault.began.at..end)?;
            stops_node(fault, leader).then(|| {
                format!("The fault '{fault}' stopped the leader. No node reported a new leader for {seconds:.1} s of the wait.")
            })
        })
    }

    /// For most of the wait, the client kept sending requests to the leader, and no fault lasted but the stop of the old one.
    fn late_leader(&self) -> Option<String> {
        let change = leader_changes(self.history, self.span.partition)
            .take_while(|change| change.at <= self.during.end)
            .last()?;
        let leader = change.leader;
        // A client that a node refuses also tries the other nodes.
        let to_leader = || {
            self.requests
                .iter()
                .rev()
                .filter(|request| request.node == leader)
        };
        let to = to_leader().next()?.answered;
        let mut first_sent = to;
        for request in to_leader() {
            if first_sent.since(request.answered) > MAX_RETRY_PAUSE {
                break;
            }
            first_sent = first_sent.min(request.sent);
        }
        let from = first_sent.max(change.at);
        let has_caused_election = |fault: &RecordedFault| {
            let stops_other = |node: &NodeId| *node != leader && stops_node(fault, *node);
            fault.began.at <= change.at
                && matches!(&fault.began.nodes[..], [node] if stops_other(node))
        };
        let mut faults = self.history.faults.iter();
        let has_fault = faults.any(|fault| fault.overlaps(from, to) && !has_caused_election(fault));
        let seconds = self.seconds_if_decisive(from..to).filter(|_| !has_fault)?;
        Some(format!(
            "{leader} was the leader, but did not serve {} for {seconds:.1} s.",
            self.client()
        ))
    }
}
