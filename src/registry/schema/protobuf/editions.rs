//! Turns the descriptor of a file with an `edition` into proto2, as Confluent's registry does. Both have the same wire
//! format.

use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{DynamicMessage, Value};

use super::record::visit_inner;
use crate::schema::{Result, require};

/// Values of the enums in `google.protobuf.FeatureSet`.
const LEGACY_REQUIRED: i32 = 3;
const DELIMITED: i32 = 2;

/// Leaves a file without an edition as it is. Fails if proto2 lacks one of the features.
pub(super) fn to_proto2(file: &mut DynamicMessage) -> Result<()> {
    if file.take_field_by_name("edition").is_none() {
        return Ok(());
    }
    file.clear_field_by_name("syntax");
    remove_features(file)
}

fn remove_features(part: &mut DynamicMessage) -> Result<()> {
    let features = take_features(part);
    let feature = |name| {
        features
            .as_ref()?
            .as_message()?
            .get_field_by_name(name)?
            .as_enum_number()
    };
    require(
        feature("message_encoding") != Some(DELIMITED),
        "message_encoding = DELIMITED is not supported; use LENGTH_PREFIXED",
    )?;
    if feature("field_presence") == Some(LEGACY_REQUIRED)
        && let Some(label) = part.get_field_by_name_mut("label")
    {
        *label = Value::EnumNumber(Label::Required.into());
    }
    visit_inner(part, remove_features)
}

fn take_features(part: &mut DynamicMessage) -> Option<Value> {
    let (_, options) = part
        .fields_mut()
        .find(|(field, _)| field.name() == "options")?;
    options.as_message_mut()?.take_field_by_name("features")
}
