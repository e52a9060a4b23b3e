//! The rules of `--expect`: each key of an input topic must appear in an output topic.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use indexmap::IndexMap;
use serde_json::value::RawValue;

use super::report::{Finding, FindingKind, RuleSummary, grouped, moment, several, when};
use super::topics::Topics;
use crate::protocol::records::Record;
use crate::supervisor::traffic::{CommittedOffset, Partition, SentBatch, Traffic};

/// A finding shows this many bytes of a key.
const KEY_SHOWN: usize = 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub input: Side,
    pub output: Side,
    exactly_once: bool,
}

/// `TOPIC` for the keys of its records, or `TOPIC.FIELD` for a field of their JSON values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Side(String);

type RecordsByKey<'a> = IndexMap<Option<&'a Bytes>, Vec<RecordPlace<'a>>>;
type RecordPlace<'a> = (&'a Partition, i64);

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = "expected 'A -> B', 'A => B' or 'A.field -> B.field', in quotes";
        let (input, output) = text
            .split_once("->")
            .or(text.split_once("=>"))
            .ok_or(wrong)?;
        let side = |text: &str| match text.trim() {
            side if side.is_empty() || side.contains([' ', '>']) => Err(wrong),
            side => Ok(Side(side.to_owned())),
        };
        Ok(Self {
            input: side(input)?,
            output: side(output)?,
            exactly_once: text.contains("=>"),
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arrow = if self.exactly_once { "=>" } else { "->" };
        write!(f, "{} {arrow} {}", self.input.0, self.output.0)
    }
}

impl Side {
    /// The longest prefix that `exists` as a topic, because topic names may contain dots. `None` if there is
    /// none.
    pub fn topic(&self, exists: impl Fn(&str) -> bool) -> Option<&str> {
        let mut beginnings = std::iter::successors(Some(self.0.as_str()), |prefix| {
            Some(prefix.rsplit_once('.')?.0)
        });
        beginnings.find(|name| exists(name))
    }

    /// The record's key, or the selected JSON field of its value; `None` if that is missing or null. Keys are
    /// compared as text, so the number 7 equals the string "7".
    pub fn key_of(&self, topic: &str, record: &Record) -> Option<Bytes> {
        let Some(path) = self.0[topic.len()..].strip_prefix('.') else {
            // A copy, because the key would keep its whole fetch response in memory.
            return record.key.as_deref().map(Bytes::copy_from_slice);
        };
        let mut json = std::str::from_utf8(record.value.as_ref()?).ok()?;
        for field in path.split('.') {
            let fields: HashMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            json = fields.get(field)?.get();
        }
        let text: Option<String> =
            serde_json::from_str(json).unwrap_or_else(|_| Some(json.to_owned()));
        text.map(Bytes::from)
    }

    /// The records of each key, in the order of partitions and offsets. `None` has those without one.
    fn records<'a>(&self, topics: &'a Topics) -> RecordsByKey<'a> {
        let mut by_key = IndexMap::<_, Vec<_>>::new();
        for (partition, log) in &topics.logs {
            for (offset, key) in log.keys.get(self).into_iter().flatten() {
                by_key
                    .entry(key.as_ref())
                    .or_default()
                    .push((partition, *offset));
            }
        }
        by_key
    }
}

fn place(key: Option<&Bytes>, (partition, offset): RecordPlace<'_>) -> String {
    let key = key.map(|key| String::from_utf8_lossy(&key[..key.len().min(KEY_SHOWN)]));
    format!(
        "{partition} offset {offset} ({:?})",
        key.unwrap_or_default()
    )
}

impl Rule {
    /// Matches input and output records by key, and adds violations of the rule to `findings`.
    pub fn check(
        &self,
        traffic: &Traffic,
        topics: &Topics,
        findings: &mut Vec<Finding>,
    ) -> RuleSummary {
        let (mut inputs, outputs) = (self.input.records(topics), self.output.records(topics));
        inputs.retain(|_, all| {
            all.iter().any(|(partition, offset)| {
                topics
                    .input_ends
                    .get(*partition)
                    .is_none_or(|end| offset < end)
            })
        });
        let keyless = inputs
            .shift_remove(&None)
            .map_or(0, |records| records.len() as u64);
        let check = RuleCheck {
            rule: self,
            inputs,
            outputs,
            times: RecordTimes::new(traffic),
        };
        let mut missing = check.missing();
        let is_shortened = topics
            .logs
            .values()
            .any(|log| log.keys.contains_key(&self.output) && !log.is_complete);
        if is_shortened && (missing.is_some() || self.exactly_once) {
            let message = "retention, compaction or a deletion has removed records of the output";
            missing = Some(Finding::new(
                FindingKind::Undecided,
                &self.to_string(),
                message,
            ));
        }
        let broken = [check.undecided(keyless), missing, check.repeated()];
        let holds = broken.iter().all(Option::is_none);
        findings.extend(broken.into_iter().flatten().chain(check.early_commits()));
        RuleSummary {
            rule: self.to_string(),
            keys: check.inputs.len() as u64,
            records: check.inputs.values().map(|all| all.len() as u64).sum(),
            holds,
        }
    }
}

struct RuleCheck<'a> {
    rule: &'a Rule,
    inputs: RecordsByKey<'a>,
    outputs: RecordsByKey<'a>,
    times: RecordTimes<'a>,
}

impl<'a> RuleCheck<'a> {
    /// A finding about `some` keys; `None` if that is 0.
    fn finding(&self, kind: FindingKind, some: usize, what: &str) -> Option<Finding> {
        let (all, Side(input)) = (several(self.inputs.len() as u64, "key"), &self.rule.input);
        let message = format!("{} of {all} of {input} {what}", grouped(some as u64));
        (some > 0).then(|| Finding::new(kind, &self.rule.to_string(), message))
    }

    /// Each key that has outputs: its first input, and all its outputs.
    fn pairs(
        &self,
    ) -> impl Iterator<Item = (Option<&'a Bytes>, RecordPlace<'a>, &Vec<RecordPlace<'a>>)> {
        let inputs = self.inputs.iter();
        inputs.filter_map(|(key, at)| Some((*key, at[0], self.outputs.get(key)?)))
    }

    fn undecided(&self, keyless: u64) -> Option<Finding> {
        let (Side(input), records) = (&self.rule.input, several(keyless, "record"));
        let message = match (keyless, self.inputs.len()) {
            (0, 0) => format!("{input} has no records, or there is no such topic"),
            (0, _) => return None,
            _ => format!("{input} has {records} without a key; TOPIC.FIELD names a JSON field"),
        };
        Some(Finding::new(
            FindingKind::Undecided,
            &self.rule.to_string(),
            message,
        ))
    }

    fn missing(&self) -> Option<Finding> {
        let missing: Vec<_> = self
            .inputs
            .iter()
            .filter(|(key, _)| !self.outputs.contains_key(*key))
            .collect();
        let what = format!("missing in {}", self.rule.output.0);
        let finding = self.finding(FindingKind::MissingOutput, missing.len(), &what)?;
        let cause = match self.times.commit(missing[0].1[0]) {
            _ if self.outputs.keys().all(Option::is_none) => {
                "the output has no such key at all: are its topic and field right?"
            }
            Some(_) => {
                "committed before it was processed, or a failed send? See enable.auto.commit"
            }
            None => "did the application end too early? See also auto.offset.reset and --settle",
        };
        let examples = missing
            .iter()
            .map(|(key, at)| format!("{}: {}", place(**key, at[0]), self.times.story(at[0])));
        Some(finding.examples(examples).detail(cause))
    }

    fn repeated(&self) -> Option<Finding> {
        let repeated: Vec<_> = self
            .pairs()
            .filter(|(.., all)| self.rule.exactly_once && all.len() > 1)
            .collect();
        let what = format!("more than once in {}", self.rule.output.0);
        let finding = self.finding(FindingKind::RepeatedOutput, repeated.len(), &what)?;
        let examples = repeated
            .iter()
            .map(|(key, _, all)| self.times.repetition(*key, all));
        Some(
            finding
                .examples(examples)
                .detail("see enable.idempotence for retries, and transactional.id for restarts"),
        )
    }

    fn early_commits(&self) -> Option<Finding> {
        let mut early = self
            .pairs()
            .filter_map(|(key, at, all)| Some((key, at, self.times.early_commit(at, all)?)));
        let (key, at, by) = early.next()?;
        let what = "committed before the output was acknowledged";
        let finding = self.finding(FindingKind::EarlyCommit, 1 + early.count(), what)?;
        let (ms, story) = (by.as_secs_f64() * 1e3, self.times.story(at));
        Some(
            finding
                .detail(format!("{}: {ms:.1} ms early; {story}", place(key, at)))
                .detail("a crash in between loses the output; see enable.auto.commit"),
        )
    }
}

/// Finds when a record was fetched, committed and acked.
struct RecordTimes<'a> {
    traffic: &'a Traffic,
    /// By partition and group: the commits that raised the offset.
    commits: HashMap<&'a Partition, HashMap<&'a str, Vec<&'a CommittedOffset>>>,
    /// By the place of the first record.
    acks: BTreeMap<RecordPlace<'a>, &'a SentBatch>,
}

impl<'a> RecordTimes<'a> {
    fn new(traffic: &'a Traffic) -> Self {
        let acks = traffic
            .batches
            .iter()
            .rev()
            .filter_map(|batch| Some(((&batch.partition, batch.acked()?), batch)));
        let mut times = Self {
            traffic,
            commits: HashMap::new(),
            acks: acks.collect(),
        };
        for commit in &traffic.commits {
            let groups = times.commits.entry(&commit.partition).or_default();
            let rising = groups.entry(&commit.group).or_default();
            if rising.last().is_none_or(|last| last.offset < commit.offset) {
                rising.push(commit);
            }
        }
        times
    }

    /// The commit with which the last group passed a record. Any group may be the one that writes
    /// the output, so this is `None` until all have passed it.
    fn commit(&self, (partition, offset): RecordPlace<'_>) -> Option<&'a CommittedOffset> {
        let groups = self.commits.get(partition)?.values();
        let passing = groups.map(|rising| {
            rising
                .get(rising.partition_point(|commit| commit.offset <= offset))
                .copied()
        });
        let passing: Vec<_> = passing.collect::<Option<_>>()?;
        passing
            .into_iter()
            .max_by_key(|commit| (commit.transactional, commit.at))
    }

    fn ack(&self, (partition, offset): RecordPlace<'a>) -> Option<&'a SentBatch> {
        let ((of, base), batch) = self.acks.range(..=(partition, offset)).next_back()?;
        (*of == partition && offset < base + i64::from(batch.records)).then_some(batch)
    }

    /// How long before the first ack of an output its input was committed.
    fn early_commit(
        &self,
        input: RecordPlace<'_>,
        outputs: &[RecordPlace<'a>],
    ) -> Option<Duration> {
        let commit = self.commit(input).filter(|commit| !commit.transactional)?;
        let acked = outputs
            .iter()
            .filter_map(|output| Some(self.ack(*output)?.ended))
            .min()?;
        acked.checked_sub(commit.at)
    }

    fn story(&self, input @ (partition, offset): RecordPlace<'_>) -> String {
        let mut all = self.traffic.fetches.iter();
        let fetch =
            all.find(|fetch| fetch.partition == *partition && fetch.offsets.contains(&offset));
        let fetched = fetch.map_or("never fetched".into(), |fetch| {
            format!(
                "fetched by {} at {}",
                self.traffic.clients[fetch.client].id,
                moment(fetch.at)
            )
        });
        let Some(commit) = self.commit(input) else {
            return format!("{fetched}, not committed");
        };
        let fault = self
            .traffic
            .faults
            .iter()
            .find(|fault| fault.ended.is_none_or(|ended| ended >= commit.at));
        let fault = fault.map(|fault| format!(", {} at {}", fault.fault, moment(fault.began)));
        format!(
            "{fetched}, committed at {}{}",
            moment(commit.at),
            fault.unwrap_or_default()
        )
    }

    fn repetition(&self, key: Option<&Bytes>, outputs: &[RecordPlace<'a>]) -> String {
        let second @ (partition, offset) = outputs[1];
        let sent = self.ack(second).map(|batch| {
            format!(
                ", from {} {}",
                self.traffic.clients[batch.client].id,
                when(self.traffic, batch.sent)
            )
        });
        format!(
            "{}, again at {partition} offset {offset}{}",
            place(key, outputs[0]),
            sent.unwrap_or_default()
        )
    }
}
