//! Converts between JSON and a message in Confluent's wire format.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost::encoding::decode_varint;
use prost_reflect::prost_types::Any;
use prost_reflect::{
    Cardinality, DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ReflectMessage, SerializeOptions, Syntax,
};
use serde_json::{Map, Value};

use super::message_size::fits_in_memory;
use crate::schema::decoded_text::{DecodedText, with_sorted_fields};
use crate::schema::input::Input;
use crate::schema::{Result, error, require, within};

pub(super) const ANY: &str = "google.protobuf.Any";
/// The JSON mapping has no form for an `Any` whose type is unknown. With this end of its URL, the crate converts its
/// `value` as base64.
const OPAQUE: &str = "/chronik.opaque/google.protobuf.BytesValue";
/// The decoder's limit on nesting begins anew within each `Any`.
pub(super) const MAX_MESSAGE_DEPTH: usize = 100;

/// Encodes the first message of the file. Fails if the JSON does not fit it.
pub(crate) fn encode(file: &FileDescriptor, input: &Input) -> Result<Vec<u8>> {
    let first = file
        .messages()
        .next()
        .ok_or_else(|| error("the schema has no message"))?;
    let json = exact_message(input, &first)?;
    let mut message = DynamicMessage::deserialize(first, json).map_err(error)?;
    visit(&mut message, 0, &mut |part| {
        check_required(part)?;
        unwrap_opaque(part)
    })?;
    Ok([vec![0], message.encode_to_vec()].concat())
}

/// Prepares the JSON for prost-reflect, which would round numbers, and let the last of two values for a field win.
fn exact(input: &Input, kind: &Kind) -> Result<Value> {
    let mismatch = || error(format_args!("expected {kind:?}, found {input}"));
    let float = |number: String| Ok(number.replace("inf", "Infinity").into());
    match (kind, input) {
        (Kind::Message(message), _) => exact_message(input, message),
        (Kind::Enum(known), Input::Number(_)) => {
            let is_open = known.parent_file().syntax() == Syntax::Proto3;
            input
                .integer()
                .filter(|number| is_open || known.get_value(*number).is_some())
                .map(Value::from)
                .ok_or_else(mismatch)
        }
        (Kind::Bool | Kind::String | Kind::Bytes | Kind::Enum(_), _) | (_, Input::Null) => {
            untyped(input)
        }
        (Kind::Float, _) => float(input.float::<f32>(f32::MANTISSA_DIGITS)?.to_string()),
        (Kind::Double, _) => float(input.float::<f64>(f64::MANTISSA_DIGITS)?.to_string()),
        _ => Ok(input
            .integer::<i128>()
            .ok_or_else(mismatch)?
            .to_string()
            .into()),
    }
}

/// As in `google.protobuf.Value`, each number is a double.
fn untyped(input: &Input) -> Result<Value> {
    match input {
        Input::Number(_) => input.float::<f64>(f64::MANTISSA_DIGITS).map(Value::from),
        Input::Array(items) => items.iter().map(untyped).collect(),
        Input::Object(entries) => entries
            .iter()
            .map(|(key, value)| Ok((key, untyped(value)?)))
            .collect(),
        _ => serde_json::to_value(input).map_err(error),
    }
}

fn exact_message(input: &Input, message: &MessageDescriptor) -> Result<Value> {
    match (message.parent_file().name(), input, message.get_field(1)) {
        ("google/protobuf/wrappers.proto", _, Some(value)) => exact(input, &value.kind()),
        ("google/protobuf/any.proto", Input::Object(entries), _) => exact_any(entries, message),
        (file, Input::Object(entries), _) if file != "google/protobuf/struct.proto" => {
            exact_fields(entries, message)
        }
        _ => untyped(input),
    }
}

fn exact_any(entries: &BTreeMap<String, Input>, any: &MessageDescriptor) -> Result<Value> {
    let url = entries
        .get("@type")
        .and_then(Input::text)
        .ok_or_else(|| error("the field @type is missing"))?;
    let wrapped =
        |url: String, value| Ok(Value::from_iter([("@type", url.into()), ("value", value)]));
    match (
        packed_type(any, url),
        entries.get("value").filter(|_| entries.len() == 2),
    ) {
        (Some(known), Some(value)) if known.package_name() == "google.protobuf" => {
            wrapped(url.to_owned(), exact_message(value, &known)?)
        }
        (Some(known), _) => exact_fields(entries, &known),
        (None, Some(value)) => wrapped(format!("{url}{OPAQUE}"), untyped(value)?),
        (None, None) => Err(error(format_args!(
            "the schema does not import {url}; give its bytes as base64 in \"value\""
        ))),
    }
}

fn exact_fields(entries: &BTreeMap<String, Input>, message: &MessageDescriptor) -> Result<Value> {
    let mut numbers = BTreeSet::new();
    let fields = entries.iter().map(|(key, input)| {
        let field = message
            .get_field_by_json_name(key)
            .or_else(|| message.get_field_by_name(key));
        let Some(field) = field else {
            return Ok((key, untyped(input)?));
        };
        require(
            numbers.insert(field.number()),
            format_args!("the field {} occurs twice", field.name()),
        )?;
        Ok((key, exact_field(input, &field).map_err(within(key))?))
    });
    fields.collect()
}

fn exact_field(input: &Input, field: &FieldDescriptor) -> Result<Value> {
    match (field.kind(), input) {
        (kind, Input::Array(items)) if field.is_list() => {
            items.iter().map(|item| exact(item, &kind)).collect()
        }
        (Kind::Message(entry), Input::Object(entries)) if field.is_map() => {
            let has_text_keys = entry.map_entry_key_field().kind() == Kind::String;
            let mut map = Map::new();
            for (key, value) in entries {
                let number = key.parse::<i128>().ok().filter(|_| !has_text_keys);
                let value = exact(value, &entry.map_entry_value_field().kind())?;
                let earlier = map.insert(
                    number.map_or_else(|| key.clone(), |number| number.to_string()),
                    value,
                );
                require(
                    earlier.is_none(),
                    format_args!("the key {key} occurs twice"),
                )?;
            }
            Ok(map.into())
        }
        (kind, _) => exact(input, &kind),
    }
}

fn check_required(message: &DynamicMessage) -> Result<()> {
    message.descriptor().fields().try_for_each(|field| {
        require(
            field.cardinality() != Cardinality::Required || message.has_field(&field),
            format_args!("the field {} is missing", field.name()),
        )
    })
}

/// Calls `action` for the messages in the fields of this one, until it fails.
pub(crate) fn visit_inner(
    message: &mut DynamicMessage,
    action: impl FnMut(&mut DynamicMessage) -> Result<()>,
) -> Result<()> {
    use prost_reflect::Value::{List, Map};
    let values = message.fields_mut().flat_map(|(_, value)| match value {
        List(items) => items.iter_mut().collect(),
        Map(entries) => entries.values_mut().collect(),
        single => vec![single],
    });
    values
        .filter_map(prost_reflect::Value::as_message_mut)
        .try_for_each(action)
}

/// Calls `action` for a message and for all within it, also for those that are packed in an `Any`.
fn visit(
    message: &mut DynamicMessage,
    depth: usize,
    action: &mut dyn FnMut(&mut DynamicMessage) -> Result<()>,
) -> Result<()> {
    require(
        depth < MAX_MESSAGE_DEPTH,
        "the message is too deeply nested",
    )?;
    if let Some(any) = as_any(message)
        && let Some(known) = packed_type(&message.descriptor(), &any.type_url)
    {
        let mut packed = DynamicMessage::decode(known, &any.value[..]).map_err(error)?;
        visit(&mut packed, depth + 1, action)?;
        set_any(message, any.type_url, packed.encode_to_vec())?;
    }
    visit_inner(message, |inner| visit(inner, depth + 1, action))?;
    action(message)
}

fn as_any(message: &DynamicMessage) -> Option<Any> {
    (message.descriptor().full_name() == ANY).then(|| message.transcode_to().ok())?
}

fn set_any(message: &mut DynamicMessage, type_url: String, value: Vec<u8>) -> Result<()> {
    message.clear();
    message
        .transcode_from(&Any { type_url, value })
        .map_err(error)
}

pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool()
        .get_message_by_name(url.rsplit_once('/')?.1)
}

fn wrap_opaque(message: &mut DynamicMessage) -> Result<()> {
    match as_any(message) {
        Some(any) if packed_type(&message.descriptor(), &any.type_url).is_none() => {
            set_any(message, any.type_url + OPAQUE, any.value.encode_to_vec())
        }
        _ => Ok(()),
    }
}

fn unwrap_opaque(message: &mut DynamicMessage) -> Result<()> {
    if let Some(any) = as_any(message)
        && let Some(url) = any.type_url.strip_suffix(OPAQUE)
    {
        set_any(
            message,
            url.to_owned(),
            Vec::decode(&any.value[..]).map_err(error)?,
        )?;
    }
    Ok(())
}

/// Decodes the message that the data names. Fails if the data is malformed, or too large as a message or as JSON.
pub(crate) fn decode(file: &FileDescriptor, mut data: &[u8]) -> Result<String> {
    let indexes = take_indexes(&mut data).ok_or_else(|| error("the record names no message"))?;
    let message = decode_best_fit(message_types(file, &indexes), data)
        .ok_or_else(|| error("the record fits no message of the schema, or has too many values"))?;
    with_sorted_fields(&to_json(message)?)
}

/// Decodes the data as the first of the types with which it has the fewest unknown fields.
fn decode_best_fit(mut types: Vec<MessageDescriptor>, data: &[u8]) -> Option<DynamicMessage> {
    types.retain(|candidate| fits_in_memory(candidate, data));
    let decode =
        |candidate: &MessageDescriptor| DynamicMessage::decode(candidate.clone(), data).ok();
    // Only one message is in memory at a time.
    types.sort_by_cached_key(|candidate| {
        decode(candidate).map_or(usize::MAX, |message| message.unknown_fields().count())
    });
    decode(types.first()?)
}

fn to_json(mut message: DynamicMessage) -> Result<String> {
    visit(&mut message, 0, &mut wrap_opaque)?;
    let mut text = DecodedText::default();
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false);
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
        .map_err(error)?;
    drop(message);
    Ok(text
        .since(0)?
        .replace(&format!("{OPAQUE}\",\"value\":"), "\",\"value\":"))
}

/// The data begins with a count and as many indexes of nested messages, all zigzag varints. No index means the first.
fn take_indexes(data: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || Some(decode_varint(data).ok()? as usize / 2);
    match next()? {
        0 => Some(vec![0]),
        count if count > MAX_MESSAGE_DEPTH => None,
        count => (0..count).map(|_| next()).collect(),
    }
}

/// The types that the indexes can mean, the more likely one first. Confluent's serializers count the entry types of maps
/// among the nested messages. Only the Java serializer skips them, if it normalizes the schema or has it from a text with
/// `map`.
fn message_types(file: &FileDescriptor, indexes: &[usize]) -> Vec<MessageDescriptor> {
    let follow = |is_counted: fn(&MessageDescriptor) -> bool| {
        let outer = file.messages().nth(indexes[0])?;
        indexes[1..].iter().try_fold(outer, |message, index| {
            message.child_messages().filter(is_counted).nth(*index)
        })
    };
    let found = [follow(|_| true), follow(|child| !child.is_map_entry())];
    let mut types: Vec<_> = found
        .into_iter()
        .flatten()
        .filter(|message| !message.is_map_entry())
        .collect();
    types.dedup();
    types
}
