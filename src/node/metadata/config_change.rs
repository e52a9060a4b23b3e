//! Changes of the configs of a topic or a broker.
//!
//! A change is applied to the configs that the topic or broker has at that point of the metadata
//! log, so two requests that change a config at the same time both take effect. The result depends
//! on nothing but the change and these configs, so it is the same on every node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A change of the configs of a topic or a broker. The node that proposes it has validated names
/// and values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConfigChange {
    /// These configs replace all others.
    Replace(BTreeMap<String, String>),
    /// Changes single configs, by their names.
    Incremental(BTreeMap<String, ConfigOperation>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConfigOperation {
    Set(String),
    /// The default value applies again.
    Delete,
    Append(ListChange),
    Subtract(ListChange),
}

/// Words that are added to a config, or removed from it, whose value is a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListChange {
    /// Separated by commas.
    pub words: String,
    /// The list to change if the config is not set.
    pub default: String,
}

impl ConfigChange {
    /// Changes `configs`: replaces all of them, or applies each incremental operation.
    pub(crate) fn apply(self, configs: &mut BTreeMap<String, String>) {
        match self {
            Self::Replace(all) => *configs = all,
            Self::Incremental(operations) => {
                for (name, operation) in operations {
                    if let Some(value) = operation.apply(configs.remove(&name)) {
                        configs.insert(name, value);
                    }
                }
            }
        }
    }
}

impl ConfigOperation {
    /// The new value of a config; `None` if it is no longer set.
    fn apply(self, current: Option<String>) -> Option<String> {
        match self {
            Self::Set(value) => Some(value),
            Self::Delete => None,
            Self::Append(change) => {
                let current = current.unwrap_or(change.default);
                let mut list = words(&current);
                for word in words(&change.words) {
                    if !list.contains(&word) {
                        list.push(word);
                    }
                }
                Some(list.join(","))
            }
            Self::Subtract(change) => {
                let current = current.unwrap_or(change.default);
                let removed = words(&change.words);
                let mut list = words(&current);
                list.retain(|word| !removed.contains(word));
                Some(list.join(","))
            }
        }
    }
}

fn words(list: &str) -> Vec<&str> {
    list.split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    fn incremental(operations: Vec<(&str, ConfigOperation)>) -> ConfigChange {
        let operations = operations.into_iter();
        ConfigChange::Incremental(
            operations
                .map(|(name, operation)| (name.to_owned(), operation))
                .collect(),
        )
    }

    fn policy(words: &str) -> ListChange {
        ListChange {
            words: words.to_owned(),
            default: "delete".to_owned(),
        }
    }

    #[test]
    fn an_incremental_config_change_keeps_the_configs_that_it_does_not_name() {
        let mut topic = configs(&[("retention.ms", "1"), ("segment.ms", "2")]);
        let set = ConfigOperation::Set("5".to_owned());
        let change = incremental(vec![
            ("retention.ms", ConfigOperation::Delete),
            ("max.message.bytes", set),
            ("flush.ms", ConfigOperation::Delete),
        ]);
        change.apply(&mut topic);
        let expected = configs(&[("max.message.bytes", "5"), ("segment.ms", "2")]);
        assert_eq!(topic, expected);
        ConfigChange::Replace(configs(&[("retention.ms", "7")])).apply(&mut topic);
        assert_eq!(topic, configs(&[("retention.ms", "7")]));
    }

    #[test]
    fn appending_to_a_list_valued_config_extends_its_default_without_duplicates() {
        let mut topic = BTreeMap::new();
        let mut policy_after = |operation| {
            incremental(vec![("cleanup.policy", operation)]).apply(&mut topic);
            topic["cleanup.policy"].clone()
        };
        let append = |words| ConfigOperation::Append(policy(words));
        let subtract = |words| ConfigOperation::Subtract(policy(words));
        assert_eq!(policy_after(append("compact")), "delete,compact");
        assert_eq!(policy_after(append(" delete, compact")), "delete,compact");
        assert_eq!(policy_after(subtract("delete,other")), "compact");
        assert_eq!(policy_after(subtract("compact")), "");
        assert_eq!(policy_after(append("compact")), "compact");
    }

    #[test]
    fn an_append_and_a_subtract_on_the_same_list_config_both_take_effect() {
        let mut topic = configs(&[("cleanup.policy", "compact")]);
        let first = ConfigOperation::Append(policy("delete"));
        let second = ConfigOperation::Subtract(policy("compact"));
        for operation in [first, second] {
            incremental(vec![("cleanup.policy", operation)]).apply(&mut topic);
        }
        assert_eq!(topic, configs(&[("cleanup.policy", "delete")]));
    }
}
