//! The JSON text of a decoded key or value.
//!
//! A few bytes of Avro or Protobuf can stand for gigabytes of JSON, and a tree of JSON values can need a hundred times the
//! memory of its text. So the decoders write text, and stop at a fixed size.

use std::io;

use chronik_client::raw_json::for_each_part;
use serde::Serialize;

use super::{Result, error, require};

/// Sixteen times the default of `max.message.bytes`.
pub(super) const MAX_DECODED_BYTES: usize = 16 << 20;
/// The limit of the estimated memory for a tree of values, where a decoder cannot do without one.
pub(super) const MAX_TREE_BYTES: usize = 4 * MAX_DECODED_BYTES;

/// Each write fails if the text would exceed [`MAX_DECODED_BYTES`].
#[derive(Default)]
pub(super) struct DecodedText(Vec<u8>);

/// Fails if a text of this size is too long.
pub(super) fn check_size(bytes: usize) -> Result<()> {
    require(
        bytes <= MAX_DECODED_BYTES,
        format_args!(
            "the record has more than {} MiB as JSON",
            MAX_DECODED_BYTES >> 20
        ),
    )
}

impl DecodedText {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The text from the byte `start` on, where a value must begin.
    pub(super) fn since(&self, start: usize) -> Result<&str> {
        str::from_utf8(&self.0[start..]).map_err(error)
    }

    /// Appends text that is JSON already, such as a bracket.
    pub(super) fn push_raw(&mut self, json: &str) -> Result<()> {
        self.insert_raw(self.len(), json)
    }

    pub(super) fn insert_raw(&mut self, at: usize, json: &str) -> Result<()> {
        check_size(self.len() + json.len())?;
        self.0.extend_from_slice(json.as_bytes());
        self.0[at..].rotate_right(json.len());
        Ok(())
    }

    pub(super) fn push(&mut self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        serde_json::to_writer(self, value).map_err(error)
    }
}

impl io::Write for DecodedText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_size(self.len() + bytes.len()).map_err(io::Error::other)?;
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sorts the fields of each object by name, because the order of a map's entries differs between writers, and for
/// Protobuf between two runs. Of two fields with one name, the last is kept. Fails unless `json` is valid.
pub(super) fn with_sorted_fields(json: &str) -> Result<String> {
    let mut sorted = String::with_capacity(json.len());
    append_sorted(json, &mut sorted).map_err(error)?;
    Ok(sorted)
}

fn append_sorted(json: &str, output: &mut String) -> serde_json::Result<()> {
    match json.as_bytes().first() {
        Some(b'{') => append_sorted_object(json, output),
        Some(b'[') if json.contains('{') => append_sorted_items(json, output),
        _ => {
            output.push_str(json);
            Ok(())
        }
    }
}

fn append_sorted_items(json: &str, output: &mut String) -> serde_json::Result<()> {
    let mut result = Ok(());
    let mut separator = "";
    output.push('[');
    for_each_part(json, |item| {
        output.push_str(std::mem::replace(&mut separator, ","));
        if result.is_ok() {
            result = append_sorted(item.value.get(), output);
        }
    })?;
    output.push(']');
    result
}

fn append_sorted_object(json: &str, output: &mut String) -> serde_json::Result<()> {
    let mut fields = Vec::new();
    for_each_part(json, |field| {
        let name = field
            .name
            .map(|quoted| &quoted.get()[1..quoted.get().len() - 1]);
        fields.push((name.unwrap_or_default(), field.value.get()));
    })?;
    // A stable sort would need a copy. The address of a value is its position in the text.
    fields.sort_unstable_by_key(|(name, value)| (*name, std::cmp::Reverse(value.as_ptr())));
    fields.dedup_by_key(|(name, _)| *name);
    let mut separator = "";
    output.push('{');
    for (name, value) in fields {
        output.extend([std::mem::replace(&mut separator, ","), "\"", name, "\":"]);
        append_sorted(value, output)?;
    }
    output.push('}');
    Ok(())
}
