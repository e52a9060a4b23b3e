//! Parses `highlight`, which marks the matches in the documents.

use serde_json::Value;

use super::Parsed;
use super::field::field;
use super::object::{RequestObject, as_list, invalid, string_list};
use crate::highlight::Highlight;

const MAX_FIELDS: usize = 64;
/// Maximum bytes of a tag.
const MAX_TAG: usize = 256;

/// Fails if an option is unknown or has a wrong value, or if there are no or too many fields.
pub(super) fn highlight(value: &Value) -> Parsed<Highlight> {
    let object = RequestObject::new(
        "highlight",
        value,
        "fields, pre_tags, post_tags, number_of_fragments",
    )?;
    require_whole_texts(object)?;
    let mut fields = Vec::new();
    // `{"a": {}, "b": {}}`, or a list of such objects.
    for part in as_list(object.required("fields")?) {
        for (name, options) in RequestObject::with_any_keys("highlight.fields", part)?.entries() {
            require_whole_texts(RequestObject::new(
                "highlight.fields",
                options,
                "number_of_fragments",
            )?)?;
            fields.push(field(name)?);
        }
    }
    if !(1..=MAX_FIELDS).contains(&fields.len()) {
        return invalid(format!("[highlight.fields] takes 1 to {MAX_FIELDS} fields"));
    }
    Ok(Highlight {
        fields,
        before: tag(object, "pre_tags", "<em>")?,
        after: tag(object, "post_tags", "</em>")?,
    })
}

fn require_whole_texts(options: RequestObject) -> Parsed<()> {
    match options.count("number_of_fragments")? {
        None | Some(0) => Ok(()),
        Some(_) => {
            invalid("[number_of_fragments] must be 0: a highlight is the whole text of its field")
        }
    }
}

fn tag(object: RequestObject, key: &str, default: &str) -> Parsed<String> {
    let Some(tags) = object.get(key) else {
        return Ok(default.to_owned());
    };
    match string_list(key, tags)?.into_iter().next() {
        Some(tag) if tag.len() <= MAX_TAG => Ok(tag),
        _ => invalid(format!(
            "[highlight.{key}] must be a string of at most {MAX_TAG} bytes"
        )),
    }
}
