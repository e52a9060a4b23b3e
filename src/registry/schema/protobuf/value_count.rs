//! Bounds the memory of a decoded record. Two bytes of Protobuf can stand for a message with all its default values.
//!
//! The source is the page "Encoding" of the Protobuf documentation.

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::prost_types::Any;
use prost_reflect::{Kind, MessageDescriptor};

use super::record::{ANY, MAX_MESSAGE_DEPTH, packed_type};

/// A value needs about 200 bytes on its way to JSON.
const MAX_VALUES: usize = 1_000_000;
/// The decoder copies the content of an `Any` a few times. This many bytes of that content count as one value.
const PACKED_BYTES_PER_VALUE: usize = 64;

/// Whether `data` has few enough values to be decoded as `message`. False if it is malformed.
pub(super) fn fits_in_memory(message: &MessageDescriptor, data: &[u8]) -> bool {
    subtract_values(MAX_VALUES, message, data, 0).is_some()
}

/// Returns what is left of `budget` after the values of one message.
fn subtract_values(
    budget: usize,
    message: &MessageDescriptor,
    mut data: &[u8],
    depth: usize,
) -> Option<usize> {
    if message.full_name() == ANY {
        let any = Any::decode(data).ok()?;
        if let Some(packed) =
            packed_type(message, &any.type_url).filter(|_| depth <= MAX_MESSAGE_DEPTH)
        {
            let left = budget.checked_sub(1 + any.value.len() / PACKED_BYTES_PER_VALUE)?;
            return subtract_values(left, &packed, &any.value, depth + 1);
        }
    }
    let mut left = budget
        .checked_sub(message.fields().len())
        .filter(|_| depth <= MAX_MESSAGE_DEPTH)?;
    while !data.is_empty() {
        let (number, wire_type) = decode_key(&mut data).ok()?;
        if wire_type == WireType::EndGroup {
            break;
        }
        let mut content = data;
        skip_field(wire_type, number, &mut data, DecodeContext::default()).ok()?;
        content = &content[..content.len() - data.len()];
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut content).ok()?;
        }
        let kind = message
            .get_field(number)
            .map(|field| field.kind())
            .or_else(|| Some(message.get_extension(number)?.kind()));
        let values = match (wire_type, kind) {
            (WireType::LengthDelimited | WireType::StartGroup, Some(Kind::Message(nested))) => {
                left = subtract_values(left, &nested, content, depth + 1)?;
                1
            }
            (WireType::LengthDelimited, Some(Kind::String | Kind::Bytes) | None) => 1,
            // Each byte of a packed list or of an unknown group may be a value.
            (WireType::LengthDelimited | WireType::StartGroup, _) => content.len(),
            _ => 1,
        };
        left = left.checked_sub(values)?;
    }
    Some(left)
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    #[test]
    fn a_list_of_very_many_empty_messages_does_not_fit() {
        let list = DescriptorPool::global()
            .get_message_by_name("google.protobuf.ListValue")
            .unwrap();
        let empty_element = [0x0a, 0];
        assert!(fits_in_memory(&list, &empty_element.repeat(1000)));
        assert!(!fits_in_memory(
            &list,
            &empty_element.repeat(MAX_VALUES / 4)
        ));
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
        assert!(!fits_in_memory(&descriptor, &packed_list(MAX_VALUES / 4)));
    }
}
