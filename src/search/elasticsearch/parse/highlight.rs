//! Parses `highlight`, which marks the words of the query in the documents.

use serde_json::Value;

use super::Parsed;
use super::field::field;
use super::object::{RequestObject, as_list, invalid, shorten_and_escape, string_list};
use crate::{Highlight, Query};

const MAX_FIELDS: usize = 64;
/// Maximum bytes of a tag.
const MAX_TAG: usize = 256;
/// Maximum of `fragment_size` and of `number_of_fragments`.
const MOST: usize = 100_000;
/// Options that are allowed for all fields or for a single one.
const OPTIONS: &str = "pre_tags, post_tags, fragment_size, number_of_fragments, \
                       require_field_match, type";

/// Parses the `highlight` object of a search request. The matches of `query` will be highlighted. Fails if an option is
/// unknown or has a wrong value, if there are no or too many fields, or if the fields have different options.
pub fn highlight(value: &Value, query: &Query) -> Parsed<Highlight> {
    let object = RequestObject::new("highlight", value, &format!("{OPTIONS}, fields"))?;
    let default = Highlight {
        query: Query::All,
        fields: Vec::new(),
        before: String::from("<em>"),
        after: String::from("</em>"),
        fragment: 100,
        fragments: 5,
    };
    let default = with_options(object, default)?;
    let mut fields = Vec::new();
    let mut highlight = None;
    // `{"a": {}, "b": {}}`, or a list of such objects.
    for part in as_list(object.required("fields")?) {
        for (name, options) in RequestObject::with_any_keys("highlight.fields", part)?.entries() {
            let options = RequestObject::new("highlight.fields", options, OPTIONS)?;
            let own = with_options(options, default.clone())?;
            // `Highlight` has one set of options for all fields, so different options are an error.
            if highlight.as_ref().is_some_and(|known| *known != own) {
                return invalid("[highlight.fields] cannot differ in their options");
            }
            highlight = Some(own);
            fields.push(field(name)?);
        }
    }
    let Some(highlight) = highlight.filter(|_| fields.len() <= MAX_FIELDS) else {
        return invalid(format!("[highlight.fields] takes 1 to {MAX_FIELDS} fields"));
    };
    // 0 fragments means the whole text.
    let is_whole = highlight.fragments == 0;
    Ok(Highlight {
        query: query.clone(),
        fields,
        fragment: if is_whole { 0 } else { highlight.fragment },
        fragments: highlight.fragments.max(1),
        ..highlight
    })
}

fn with_options(object: RequestObject, default: Highlight) -> Parsed<Highlight> {
    let tag = |key: &str, default: String| match object.get(key) {
        None => Ok(default),
        Some(value) => match string_list(key, value)?.into_iter().next() {
            Some(tag) if tag.len() <= MAX_TAG => Ok(tag),
            _ => invalid(format!(
                "[highlight.{key}] must be a string of at most {MAX_TAG} bytes"
            )),
        },
    };
    let count = |key: &str, default: usize| match object.count(key)?.unwrap_or(default) {
        count if count <= MOST => Ok(count),
        _ => invalid(format!("[highlight.{key}] must be at most {MOST}")),
    };
    object.flag("require_field_match")?;
    match object.text("type")? {
        None | Some("unified" | "plain") => {}
        Some(other) => {
            let other = shorten_and_escape(other);
            return invalid(format!("[highlight.type] [{other}] is not supported"));
        }
    }
    Ok(Highlight {
        before: tag("pre_tags", default.before)?,
        after: tag("post_tags", default.after)?,
        fragment: count("fragment_size", default.fragment)?,
        fragments: count("number_of_fragments", default.fragments)?,
        ..default
    })
}
