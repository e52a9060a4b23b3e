//! The rules of Confluent's registry, which are close to Protobuf's guide "Updating A Message Type".

use std::collections::HashSet;

use prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor,
};

use super::text::label;
use crate::schema::{Result, check_effort, error, require, within};

type MessagePair = (MessageDescriptor, MessageDescriptor);

/// Fails unless `reader` can read every message of `writer`.
pub(crate) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Result<()> {
    require(
        reader.package_name() == writer.package_name(),
        "the packages differ",
    )?;
    let pairs = writer
        .parent_pool()
        .all_messages()
        .filter(|message| message.parent_file() == *writer && !message.is_map_entry())
        .map(|written| {
            let read = reader
                .parent_pool()
                .get_message_by_name(written.full_name())
                .filter(|read| read.parent_file() == *reader);
            Ok((
                read.ok_or_else(|| {
                    error(format_args!(
                        "the message {} is missing",
                        written.full_name()
                    ))
                })?,
                written,
            ))
        });
    let mut pending = pairs.collect::<Result<Vec<_>>>()?;
    let mut compared = HashSet::new();
    while let Some((read, written)) = pending.pop() {
        if compared.insert([&read, &written].map(|message| message.full_name().to_owned())) {
            check_effort(compared.len(), 0)?;
            pending.extend(check_message(&read, &written).map_err(within(read.full_name()))?);
        }
    }
    Ok(())
}

/// Returns the types of the fields that are messages.
fn check_message(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
) -> Result<Vec<MessagePair>> {
    for written in writer
        .fields()
        .filter(|written| reader.get_field(written.number()).is_none())
    {
        let is_choice_left = oneof(&written).is_some_and(|choice| {
            reader.oneofs().any(|read| read.name() == choice.name())
                || choice
                    .fields()
                    .any(|other| reader.get_field(other.number()).is_some())
        });
        require(
            !is_required(&written) && !is_choice_left,
            format_args!(
                "the field {} is missing, but is required or part of a oneof",
                written.name()
            ),
        )?;
    }
    for choice in reader.oneofs() {
        let written: Vec<_> = choice
            .fields()
            .filter_map(|read| writer.get_field(read.number()))
            .map(|written| oneof(&written))
            .collect();
        require(
            written
                .windows(2)
                .all(|pair| pair[0].is_some() && pair[0] == pair[1]),
            format_args!(
                "several fields of the oneof {} may be written together",
                choice.name()
            ),
        )?;
    }
    let mut inner = Vec::new();
    for read in reader.fields() {
        let written = writer.get_field(read.number());
        require(
            !is_required(&read) || written.is_some(),
            format_args!("the field {} is required, but may be missing", read.name()),
        )?;
        if let Some(written) = written {
            inner.extend(check_field(&read, &written).map_err(within(read.name()))?);
        }
    }
    Ok(inner)
}

fn check_field(reader: &FieldDescriptor, writer: &FieldDescriptor) -> Result<Option<MessagePair>> {
    let read = reader.kind();
    let written = writer.kind();
    let labels = [reader, writer].map(|field| {
        if field.parent_message().is_map_entry() {
            ""
        } else {
            label(field.field_descriptor_proto(), field.parent_file().syntax())
        }
    });
    let mismatch = || error(format_args!("{written:?} cannot be read as {read:?}"));
    match (&read, &written) {
        (Kind::Message(read), Kind::Message(written))
            if reader.is_group() == writer.is_group()
                && reader.is_map() == writer.is_map()
                && (reader.is_map() || local_name(read) == local_name(written)) =>
        {
            Ok(Some((read.clone(), written.clone())))
        }
        (Kind::String | Kind::Bytes, Kind::String | Kind::Bytes) => Ok(None),
        _ if encoding(&read) == encoding(&written) => require(
            labels[0] == labels[1] || labels.contains(&""),
            "the label of the numeric field has changed",
        )
        .map(|()| None),
        _ => Err(mismatch()),
    }
}

/// The name within its package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

/// One type for all that share their encoding.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other.clone(),
    }
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

/// `None` also for the oneof that `optional` stands for in proto3.
pub(crate) fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field
        .containing_oneof()
        .filter(|_| !field.field_descriptor_proto().proto3_optional())
}
