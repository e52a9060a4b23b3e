//! Protobuf schemas, and the conversion between JSON and their messages.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost::encoding::decode_varint;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{
    Cardinality, DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage,
    SerializeOptions,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_json::Value;

use super::{
    Bundle, MAX_NESTING, Normalization, Result, check_full_names, check_limits, error, require,
};

/// The file name that Confluent's serializers give to a schema.
const ROOT: &str = "default";

/// Serializers without a printer, such as that of Python, send a `FileDescriptorProto` in base64.
pub fn is_serialized(text: &str) -> bool {
    BASE64_STANDARD.decode(text).is_ok()
}

impl FileResolver for Bundle {
    fn open_file(&self, name: &str) -> std::result::Result<File, protox::Error> {
        let Some(text) = (name == ROOT)
            .then_some(&self.text)
            .or(self.imports.get(name))
        else {
            return GoogleFileResolver::new().open_file(name);
        };
        let file = match BASE64_STANDARD.decode(text) {
            Ok(mut serialized) => {
                // The last value of a field wins, and field 1 is the name.
                prost::encoding::string::encode(1, &name.to_owned(), &mut serialized);
                File::decode_file_descriptor_proto(&serialized[..]).map_err(protox::Error::new)?
            }
            Err(_) => File::from_source(name, text)?,
        };
        check_descriptor(&file).map_err(protox::Error::new)?;
        Ok(file)
    }
}

/// Fails if resolving the names and options of a file would take too much memory or stack.
fn check_descriptor(file: &File) -> Result<()> {
    let mut descriptor = file.file_descriptor_proto().clone();
    descriptor.source_code_info = None;
    require(
        descriptor.package().split('.').count() <= MAX_NESTING,
        "the package is too deeply nested",
    )?;
    let dynamic = DynamicMessage::decode(descriptor.descriptor(), &descriptor.encode_to_vec()[..])
        .map_err(error)?;
    let json = serde_json::to_value(dynamic).map_err(error)?;
    check_full_names(&json)?;
    check_options(&json)
}

/// An option nests through the parts of its name, as in `(a).b.c`, and through its value in the text format.
fn check_options(part: &Value) -> Result<()> {
    require(
        part["name"].as_array().map_or(0, Vec::len) <= MAX_NESTING,
        "an option is too deeply nested",
    )?;
    part["aggregateValue"]
        .as_str()
        .map_or(Ok(()), check_limits)?;
    match part {
        Value::Array(items) => items.iter().try_for_each(check_options),
        Value::Object(keys) => keys.values().try_for_each(check_options),
        _ => Ok(()),
    }
}

/// Fails if the schema is malformed, or imports a file that is neither a reference nor one of `google/protobuf`.
pub fn parse(bundle: &Bundle) -> Result<FileDescriptor> {
    let mut compiler = protox::Compiler::with_file_resolver(bundle.clone());
    // Only `Debug` names the line.
    compiler
        .open_file(ROOT)
        .map_err(|cause| error(format_args!("{cause:?}")))?;
    Ok(compiler
        .descriptor_pool()
        .get_file_by_name(ROOT)
        .expect("the file was compiled"))
}

/// The same bytes for a schema as text and as a descriptor.
pub fn canonical(file: &FileDescriptor, normalization: Normalization) -> Vec<u8> {
    let mut descriptor = file.file_descriptor_proto().clone();
    descriptor.source_code_info = None;
    if normalization == Normalization::On {
        descriptor.dependency.sort();
        descriptor.message_type.iter_mut().for_each(sort_fields);
    }
    // The generated type has dropped the custom options.
    let mut options = Vec::new();
    if let Ok(dynamic) = DynamicMessage::decode(descriptor.descriptor(), &file.encode_to_vec()[..])
    {
        collect_unknown(&dynamic, &mut options);
    }
    [descriptor.encode_to_vec(), options].concat()
}

fn collect_unknown(message: &DynamicMessage, bytes: &mut Vec<u8>) {
    message
        .unknown_fields()
        .for_each(|field| field.encode(bytes));
    for inner in inner_messages(message) {
        collect_unknown(inner, bytes);
    }
}

fn sort_fields(message: &mut DescriptorProto) {
    message.field.sort_by_key(|field| field.number);
    message.nested_type.iter_mut().for_each(sort_fields);
}

/// Encodes the first message of the file. Fails if the JSON does not fit it.
pub fn encode(file: &FileDescriptor, json: &Value) -> Result<Vec<u8>> {
    let first = file
        .messages()
        .next()
        .ok_or_else(|| error("the schema has no message"))?;
    let message = DynamicMessage::deserialize(first, json).map_err(error)?;
    check_required(&message)?;
    Ok([vec![0], message.encode_to_vec()].concat())
}

fn check_required(message: &DynamicMessage) -> Result<()> {
    for field in message.descriptor().fields() {
        require(
            field.cardinality() != Cardinality::Required || message.has_field(&field),
            format_args!("the field {} is missing", field.name()),
        )?;
    }
    inner_messages(message).try_for_each(check_required)
}

fn inner_messages(message: &DynamicMessage) -> impl Iterator<Item = &DynamicMessage> {
    message
        .fields()
        .flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value)))
        .filter_map(prost_reflect::Value::as_message)
}

/// Decodes the message that the data names. Fails if the data is malformed.
pub fn decode(file: &FileDescriptor, mut data: &[u8]) -> Result<Value> {
    let descriptor = take_message_type(file, &mut data)
        .ok_or_else(|| error("the schema lacks the record's message"))?;
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false);
    DynamicMessage::decode(descriptor, data)
        .map_err(error)?
        .serialize_with_options(serde_json::value::Serializer, &options)
        .map_err(error)
}

/// The data begins with a count and as many indexes of nested messages, all zigzag varints. No index means the first.
fn take_message_type(file: &FileDescriptor, data: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || Some(decode_varint(data).ok()? as usize / 2);
    let count = next()?;
    let outer = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    (1..count).try_fold(outer, |message, _| {
        message
            .child_messages()
            .filter(|child| !child.is_map_entry())
            .nth(next()?)
    })
}
