//! Estimates the memory of a message before prost-reflect decodes it. Four bytes of Protobuf can need a kilobyte.
//!
//! The source is the page "Encoding" of the Protobuf documentation. The sizes are those of `DynamicMessage`, rounded up.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};
use prost_reflect::prost_types::Any;
use prost_reflect::{Cardinality, Kind, MessageDescriptor};

use super::record::{ANY, MAX_MESSAGE_DEPTH, packed_type};
use crate::schema::decoded_text::MAX_TREE_BYTES;

/// A message keeps its fields in a B-tree, whose first node has room for eleven.
const MESSAGE_BYTES: usize = 768;
/// A field in the B-tree, an item of a list or an entry of a map, each with its share of the unused room.
const FIELD_BYTES: usize = 160;
/// A list, a map or an unknown field begins with room for four values.
const COLLECTION_BYTES: usize = 384;
const PACKED_ITEM_BYTES: usize = size_of::<prost_reflect::Value>();
/// The content of an `Any` is copied this often on its way to JSON.
const ANY_COPIES: usize = 4;

/// Whether `data` needs at most [`MAX_TREE_BYTES`] as a `message`. False if it is malformed.
pub(super) fn fits_in_memory(message: &MessageDescriptor, data: &[u8]) -> bool {
    subtract_message(MAX_TREE_BYTES, message, data, 0).is_some()
}

/// Returns the bytes that are left of `budget` after one message.
fn subtract_message(
    budget: usize,
    message: &MessageDescriptor,
    mut data: &[u8],
    depth: usize,
) -> Option<usize> {
    if depth > MAX_MESSAGE_DEPTH {
        return None;
    }
    let has_tree = !data.is_empty() && !message.is_map_entry();
    let mut left = budget.checked_sub(if has_tree { MESSAGE_BYTES } else { 0 })?;
    if message.full_name() == ANY {
        left = left.checked_sub(ANY_COPIES * data.len())?;
        let any = Any::decode(data).ok()?;
        if let Some(packed) = packed_type(message, &any.type_url) {
            left = subtract_message(left, &packed, &any.value, depth + 1)?;
        }
    }
    let mut previous_number = None;
    while let Some(field) = take_field(&mut data).ok()? {
        let declared = DeclaredField::find(message, field.number);
        let is_collection = declared
            .as_ref()
            .is_none_or(|declared| declared.is_repeated);
        if previous_number.replace(field.number) != Some(field.number) && is_collection {
            left = left.checked_sub(COLLECTION_BYTES)?;
        }
        let content_bytes = match (field.wire_type, declared.map(|declared| declared.kind)) {
            (WireType::LengthDelimited | WireType::StartGroup, Some(Kind::Message(nested))) => {
                left = subtract_message(left, &nested, field.content, depth + 1)?;
                0
            }
            (WireType::LengthDelimited, Some(Kind::String | Kind::Bytes) | None) => {
                field.content.len()
            }
            (WireType::LengthDelimited, Some(kind)) => {
                packed_items(&kind, field.content) * PACKED_ITEM_BYTES
            }
            // Any two bytes of an unknown group may be another group.
            (WireType::StartGroup, _) => field.content.len() * FIELD_BYTES,
            _ => 0,
        };
        left = left.checked_sub(FIELD_BYTES + content_bytes)?;
    }
    Some(left)
}

/// A field or an extension of a message type.
struct DeclaredField {
    kind: Kind,
    is_repeated: bool,
}

impl DeclaredField {
    fn find(message: &MessageDescriptor, number: u32) -> Option<Self> {
        let (kind, cardinality) = if let Some(field) = message.get_field(number) {
            (field.kind(), field.cardinality())
        } else {
            let extension = message.get_extension(number)?;
            (extension.kind(), extension.cardinality())
        };
        Some(Self {
            kind,
            is_repeated: cardinality == Cardinality::Repeated,
        })
    }
}

struct EncodedField<'a> {
    number: u32,
    wire_type: WireType,
    /// Without the length.
    content: &'a [u8],
}

/// `None` at the end of a message or a group.
fn take_field<'a>(data: &mut &'a [u8]) -> Result<Option<EncodedField<'a>>, DecodeError> {
    if data.is_empty() {
        return Ok(None);
    }
    let (number, wire_type) = decode_key(data)?;
    if wire_type == WireType::EndGroup {
        return Ok(None);
    }
    let mut content = *data;
    skip_field(wire_type, number, data, DecodeContext::default())?;
    content = &content[..content.len() - data.len()];
    if wire_type == WireType::LengthDelimited {
        decode_varint(&mut content)?;
    }
    Ok(Some(EncodedField {
        number,
        wire_type,
        content,
    }))
}

fn packed_items(kind: &Kind, content: &[u8]) -> usize {
    match kind.wire_type() {
        WireType::ThirtyTwoBit => content.len() / 4,
        WireType::SixtyFourBit => content.len() / 8,
        _ => content.iter().filter(|byte| **byte < 0x80).count(),
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    const TOO_MANY: usize = MAX_TREE_BYTES / FIELD_BYTES + 1;

    #[test]
    fn a_list_of_very_many_empty_messages_does_not_fit() {
        let list = DescriptorPool::global()
            .get_message_by_name("google.protobuf.ListValue")
            .unwrap();
        let empty_element = [0x0a, 0];
        assert!(fits_in_memory(&list, &empty_element.repeat(1000)));
        assert!(!fits_in_memory(&list, &empty_element.repeat(TOO_MANY)));
    }

    #[test]
    fn the_values_of_a_message_in_an_any_count() {
        let descriptor = DescriptorPool::global().get_message_by_name(ANY).unwrap();
        let packed_list = |length| {
            Any {
                type_url: "type.googleapis.com/google.protobuf.ListValue".into(),
                value: [0x0a, 0].repeat(length),
            }
            .encode_to_vec()
        };
        assert!(fits_in_memory(&descriptor, &packed_list(1000)));
        assert!(!fits_in_memory(&descriptor, &packed_list(TOO_MANY)));
    }
}
