//! Parses the sort order of hits.

use serde_json::Value;

use super::Parsed;
use super::field::field;
use super::object::{RequestObject, as_list, invalid, shorten_and_escape, wrong_type};
use crate::{Field, Order, SortCriterion, SortKey};

const MAX_KEYS: usize = 8;

/// Parses `sort` of the body: a name, `{"name": "desc"}`, `{"name": {"order": "desc"}}`, or a list of these.
/// Fails on an invalid field or order, or on too many keys.
pub fn sort(value: &Value) -> Parsed<Vec<SortCriterion>> {
    checked(as_list(value).iter().map(one).collect::<Parsed<_>>()?)
}

/// Parses `?sort=name:desc,other`. Fails on an invalid field or order, or on too many keys.
pub fn parse_sort_param(text: &str) -> Parsed<Vec<SortCriterion>> {
    let key = |part: &str| match part.rsplit_once(':') {
        Some((name, order)) => by(name, Some(order)),
        None => by(part, None),
    };
    checked(text.split(',').map(key).collect::<Parsed<_>>()?)
}

/// Limits the number of sort keys. Returns an empty list for descending score, which is the
/// default.
fn checked(sort: Vec<SortCriterion>) -> Parsed<Vec<SortCriterion>> {
    if sort.len() > MAX_KEYS {
        return invalid(format!("[sort] takes at most {MAX_KEYS} keys"));
    }
    match sort[..] {
        [
            SortCriterion {
                key: SortKey::Score,
                order: Order::Desc,
                ..
            },
        ] => Ok(Vec::new()),
        _ => Ok(sort),
    }
}

fn one(value: &Value) -> Parsed<SortCriterion> {
    match value {
        Value::String(name) => by(name, None),
        Value::Object(_) => match RequestObject::with_any_keys("sort", value)?.single()? {
            (name, Value::String(order)) => by(name, Some(order)),
            (name, options) => with_options(name, options),
        },
        other => Err(wrong_type("sort", "a string or an object", other)),
    }
}

fn with_options(name: &str, value: &Value) -> Parsed<SortCriterion> {
    let object = RequestObject::new("sort", value, "order, missing, unmapped_type")?;
    let may_be_unmapped = object.text("unmapped_type")?.is_some();
    match object.text("missing")? {
        None | Some("_last") => Ok(SortCriterion {
            may_be_unmapped,
            ..by(name, object.text("order")?)?
        }),
        Some(other) => invalid(format!(
            "[sort.missing] [{}] is not supported: records without the field come last",
            shorten_and_escape(other)
        )),
    }
}

fn by(name: &str, order: Option<&str>) -> Parsed<SortCriterion> {
    let (key, default) = match name {
        "_score" => (SortKey::Score, Order::Desc),
        "_doc" | "_shard_doc" => (SortKey::Place, Order::Asc),
        name => match field(name)? {
            Field::AllText => {
                return invalid(format!(
                    "[sort] [{}] is not a single field",
                    shorten_and_escape(name)
                ));
            }
            field => (SortKey::Field(field), Order::Asc),
        },
    };
    let order = match order {
        None => default,
        Some("asc") => Order::Asc,
        Some("desc") => Order::Desc,
        Some(other) => {
            let other = shorten_and_escape(other);
            return invalid(format!(
                "[sort] order [{other}] is neither [asc] nor [desc]"
            ));
        }
    };
    Ok(SortCriterion {
        key,
        order,
        may_be_unmapped: false,
    })
}
