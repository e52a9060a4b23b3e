//! Parses the sort order of hits.

use serde_json::Value;

use super::Parsed;
use super::field::field;
use super::object::{RequestObject, as_list, invalid, no_ranking, shorten_and_escape, wrong_type};
use crate::order::{Direction, SortKey};
use crate::query::Field;

const MAX_KEYS: usize = 8;

/// Parses `sort` of the body: a name, `{"name": "desc"}`, `{"name": {"order": "desc"}}`, or a list of these.
/// Fails on an invalid field or order, or on too many keys.
pub(super) fn sort(value: &Value) -> Parsed<Vec<SortKey>> {
    limited(
        as_list(value)
            .iter()
            .map(key_of_body)
            .collect::<Parsed<_>>()?,
    )
}

/// Parses `?sort=name:desc,other`. Fails on an invalid field or order, or on too many keys.
pub(super) fn parse_sort_param(text: &str) -> Parsed<Vec<SortKey>> {
    limited(text.split(',').map(key_of_text).collect::<Parsed<_>>()?)
}

fn limited(keys: Vec<SortKey>) -> Parsed<Vec<SortKey>> {
    if keys.len() > MAX_KEYS {
        return invalid(format!("[sort] takes at most {MAX_KEYS} keys"));
    }
    Ok(keys)
}

fn key_of_text(text: &str) -> Parsed<SortKey> {
    match text.rsplit_once(':') {
        Some((name, order)) => key(name, Some(order)),
        None => key(text, None),
    }
}

fn key_of_body(value: &Value) -> Parsed<SortKey> {
    match value {
        Value::String(text) => key_of_text(text),
        Value::Object(_) => match RequestObject::with_any_keys("sort", value)?.single()? {
            (name, Value::String(order)) => key(name, Some(order)),
            (name, options) => key_with_options(name, options),
        },
        other => Err(wrong_type("sort", "a string or an object", other)),
    }
}

/// `unmapped_type` changes nothing, because any field may be missing.
fn key_with_options(name: &str, value: &Value) -> Parsed<SortKey> {
    let object = RequestObject::new("sort", value, "order, missing, unmapped_type")?;
    match object.text("missing")? {
        None | Some("_last") => key(name, object.text("order")?),
        Some(other) => invalid(format!(
            "[sort.missing] [{}] is not supported: records without the field come last",
            shorten_and_escape(other)
        )),
    }
}

fn key(name: &str, order: Option<&str>) -> Parsed<SortKey> {
    let field = match name {
        "_score" => return Err(no_ranking(name)),
        // The order in which Elasticsearch has stored the documents.
        "_doc" | "_shard_doc" => Field::Offset,
        name => field(name)?,
    };
    if field == Field::Everything {
        return invalid(format!("[sort] [{name}] is not a single field"));
    }
    let direction = match order.map(str::to_lowercase).as_deref() {
        None | Some("asc") => Direction::Ascending,
        Some("desc") => Direction::Descending,
        Some(other) => {
            return invalid(format!(
                "[sort] order [{}] is neither [asc] nor [desc]",
                shorten_and_escape(other)
            ));
        }
    };
    Ok(SortKey { field, direction })
}
