//! The subscriptions of group members, and the topics that they match.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use chronik_model::TopicId;
use chronik_model::acl::{AclClient, Operation, Rights};
use chronik_protocol::assign::MemberAssignment;
use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::{Assignor, Partitions};
use crate::metadata::MetadataImage;

/// The coordinator compiles patterns while other groups wait.
const MAX_COMPILED_PATTERN_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub names: BTreeSet<String>,
    /// A regular expression in the syntax of RE2; empty for none.
    pub pattern: String,
    pub assignor: Option<Assignor>,
    /// The pattern matches only the topics that this client may describe. `None` without a pattern, or if no ACLs apply.
    #[serde(default)]
    pub acl_client: Option<AclClient>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SubscribedTopic {
    /// An index of the metadata log. It is the first field, so that a topic sorts after a deleted one of its name.
    created_at: u64,
    pub id: TopicId,
    pub partitions: u32,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SubscribedTopics {
    pub existing: BTreeMap<String, SubscribedTopic>,
    /// The topic names that each pattern matches.
    matches: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip)]
    metadata_index: Option<u64>,
}

impl Subscription {
    /// The bytes of the topic names and the pattern.
    pub(crate) fn bytes(&self) -> usize {
        self.names
            .iter()
            .chain([&self.pattern])
            .map(String::len)
            .sum()
    }
}

/// Compiles a pattern that must match a whole topic name. Fails if it is invalid or too large.
pub(crate) fn compile_pattern(pattern: &str) -> Result<Regex, regex::Error> {
    // As in RE2, classes such as `\w` are ASCII.
    let compile = |text: &str| {
        RegexBuilder::new(text)
            .unicode(text.contains(r"\p"))
            .octal(true)
            .size_limit(MAX_COMPILED_PATTERN_BYTES)
            .build()
    };
    let pattern = &without_set_operations(&without_quotes(pattern));
    // Alone first, because the parentheses would make `a)(b` valid.
    compile(pattern)?;
    compile(&format!("^(?:{pattern})$"))
}

/// Escapes the text between `\Q` and `\E`, which Java's `Pattern.quote` writes and the crate lacks.
fn without_quotes(pattern: &str) -> String {
    let mut parts = pattern.split(r"\Q");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |done, part| {
        let (quoted, rest) = part.split_once(r"\E").unwrap_or((part, ""));
        done + &regex::escape(quoted) + rest
    })
}

/// Escapes the characters of a class that are plain in RE2, but nest or combine classes in the crate. Also escapes the
/// hyphen in `[\w-.]`, which the crate takes for a range.
fn without_set_operations(pattern: &str) -> String {
    static TOKEN: LazyLock<regex::Regex> = LazyLock::new(|| {
        regex::Regex::new(r"(?s)\\[dswDSW]-|\\.|\[:\^?[a-z]+:\]|.")
            .expect("the expression is valid")
    });
    let mut escaped = String::new();
    let mut is_in_class = false;
    for token in TOKEN.find_iter(pattern).map(|token| token.as_str()) {
        match token.as_bytes() {
            [b'\\', _, b'-'] => escaped += &token.replace('-', r"\-"),
            [b'[' | b'&' | b'~'] if is_in_class => escaped += &regex::escape(token),
            _ => escaped += token,
        }
        is_in_class = token == "[" || (is_in_class && token != "]");
    }
    escaped
}

impl SubscribedTopics {
    /// Whether the last refresh has used this metadata.
    pub(crate) fn is_from(&self, image: &MetadataImage) -> bool {
        self.metadata_index == Some(image.applied)
    }

    /// Looks up the topics of the subscriptions, and returns whether they have changed.
    ///
    /// A new coordinator may have stale metadata, and must not revoke partitions because of it.
    pub(crate) fn refresh<'a>(
        &mut self,
        subscriptions: impl Iterator<Item = &'a Subscription>,
        image: &MetadataImage,
    ) -> bool {
        let mut next = Self {
            metadata_index: Some(image.applied),
            ..Self::default()
        };
        for subscription in subscriptions {
            next.matches
                .entry(subscription.pattern.clone())
                .or_insert_with(|| self.matching(subscription, image));
            let found: Vec<_> = next
                .names_in(subscription)
                .filter_map(|name| Some((name.clone(), self.newest(name, image)?)))
                .collect();
            next.existing.extend(found);
        }
        let has_changed = next.existing != self.existing;
        *self = next;
        has_changed
    }

    /// As in Kafka, the rights of one member decide for all members with the same pattern.
    fn matching(&self, subscription: &Subscription, image: &MetadataImage) -> BTreeSet<String> {
        let pattern = &subscription.pattern;
        let acls = &image.acls;
        let rights = subscription
            .acl_client
            .as_ref()
            .map(|client| Rights { acls, client });
        let Some(Ok(regex)) = (!pattern.is_empty()).then(|| compile_pattern(pattern)) else {
            return BTreeSet::new();
        };
        image
            .topics
            .keys()
            .chain(self.existing.keys())
            .filter(|name| regex.is_match(name.as_bytes()))
            .filter(|name| {
                rights.is_none_or(|rights| rights.allows(Operation::Describe.topic(name)))
            })
            .cloned()
            .collect()
    }

    fn newest(&self, name: &str, image: &MetadataImage) -> Option<SubscribedTopic> {
        let listed = image.topic(name).map(|topic| SubscribedTopic {
            created_at: topic.created_at,
            id: topic.id,
            partitions: topic.partitions.len() as u32,
        });
        let known = self.existing.get(name).copied();
        listed.max(known.filter(|known| listed.is_some() || known.created_at > image.applied))
    }

    /// The topics that a subscription names or matches. Not all of them need to exist.
    pub(crate) fn names_in<'a>(
        &'a self,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = &'a String> {
        subscription.names.iter().chain(
            self.matches
                .get(&subscription.pattern)
                .into_iter()
                .flatten(),
        )
    }

    /// Groups partitions by the name of their topic. Leaves out topics without a subscriber.
    pub(crate) fn with_names(&self, partitions: &Partitions) -> MemberAssignment {
        let topics = self.existing.iter().map(|(name, topic)| {
            let own = partitions.range((topic.id, 0)..=(topic.id, u32::MAX));
            (
                name.clone(),
                own.map(|(_, index)| *index).collect::<Vec<_>>(),
            )
        });
        topics.filter(|(_, indexes)| !indexes.is_empty()).collect()
    }
}
