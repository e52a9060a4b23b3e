//! Prints a Protobuf descriptor as a `.proto` file, for the clients that read only text. Services are left out.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, Syntax,
};

use super::protobuf_compatibility::oneof;

type Lines = Vec<String>;

/// The text of the file, without comments.
pub fn print(file: &FileDescriptor) -> String {
    let descriptor = file.file_descriptor_proto();
    let mut lines = vec![format!(
        "syntax = {:?};",
        descriptor.syntax.as_deref().unwrap_or("proto2")
    )];
    lines.extend(
        descriptor
            .package
            .iter()
            .map(|package| format!("package {package};")),
    );
    for (index, path) in (0..).zip(&descriptor.dependency) {
        let public = if descriptor.public_dependency.contains(&index) {
            "public "
        } else {
            ""
        };
        lines.push(format!("import {public}{path:?};"));
    }
    lines.extend(option_lines(&file.options()));
    lines.extend(file.messages().flat_map(|inner| message(&inner)));
    lines.extend(file.enums().flat_map(|inner| enumeration(&inner)));
    lines.extend(file.extensions().flat_map(|inner| extension(&inner)));
    lines.join("\n") + "\n"
}

fn block(keyword: &str, name: &str, body: impl IntoIterator<Item = String>) -> Lines {
    let body = body.into_iter().map(|line| format!("  {line}"));
    [format!("{keyword} {name} {{")]
        .into_iter()
        .chain(body)
        .chain(["}".to_owned()])
        .collect()
}

fn message(descriptor: &MessageDescriptor) -> Lines {
    let mut lines = option_lines(&descriptor.options());
    let fields = descriptor
        .descriptor_proto()
        .field
        .iter()
        .filter_map(|declared| descriptor.get_field(declared.number() as u32));
    for next in fields {
        match oneof(&next) {
            None => lines.push(field(&next)),
            Some(choice) if choice.fields().next() == Some(next) => lines.extend(block(
                "oneof",
                choice.name(),
                choice.fields().map(|inner| field(&inner)),
            )),
            Some(_) => {}
        }
    }
    lines.extend(
        descriptor
            .reserved_names()
            .map(|name| format!("reserved {name:?};")),
    );
    lines.extend(
        descriptor
            .reserved_ranges()
            .map(|range| format!("reserved {} to {};", range.start, range.end - 1)),
    );
    lines.extend(
        descriptor
            .extension_ranges()
            .map(|range| format!("extensions {} to {};", range.start, range.end - 1)),
    );
    lines.extend(
        descriptor
            .child_messages()
            .filter(|inner| !inner.is_map_entry())
            .flat_map(|inner| message(&inner)),
    );
    lines.extend(
        descriptor
            .child_enums()
            .flat_map(|inner| enumeration(&inner)),
    );
    lines.extend(
        descriptor
            .child_extensions()
            .flat_map(|inner| extension(&inner)),
    );
    block("message", descriptor.name(), lines)
}

fn enumeration(descriptor: &EnumDescriptor) -> Lines {
    let values = descriptor
        .enum_descriptor_proto()
        .value
        .iter()
        .map(|value| format!("{} = {};", value.name(), value.number()));
    block(
        "enum",
        descriptor.name(),
        option_lines(&descriptor.options())
            .into_iter()
            .chain(values),
    )
}

fn extension(descriptor: &ExtensionDescriptor) -> Lines {
    let declared = descriptor.field_descriptor_proto();
    let kind = format!(
        "{}{}",
        label(declared, descriptor.parent_file().syntax()),
        type_name(declared)
    );
    block(
        "extend",
        declared.extendee(),
        [declaration(&kind, declared, options(&descriptor.options()))],
    )
}

fn field(descriptor: &FieldDescriptor) -> String {
    let declared = descriptor.field_descriptor_proto();
    let kind = match descriptor.kind() {
        Kind::Message(entry) if descriptor.is_map() => format!(
            "map<{}>",
            entry
                .descriptor_proto()
                .field
                .iter()
                .map(type_name)
                .collect::<Vec<_>>()
                .join(", ")
        ),
        _ => format!(
            "{}{}",
            label(declared, descriptor.parent_file().syntax()),
            type_name(declared)
        ),
    };
    let mut options = options(&descriptor.options());
    if !descriptor
        .json_name()
        .eq_ignore_ascii_case(&descriptor.name().replace('_', ""))
    {
        options.push(format!("json_name = {:?}", descriptor.json_name()));
    }
    declaration(&kind, declared, options)
}

fn declaration(kind: &str, field: &FieldDescriptorProto, mut options: Vec<String>) -> String {
    options.extend(
        field
            .default_value
            .iter()
            .map(|value| match field.r#type() {
                Type::String => format!("default = \"{}\"", value.as_bytes().escape_ascii()),
                Type::Bytes => format!("default = \"{value}\""),
                _ => format!("default = {value}"),
            }),
    );
    let options = if options.is_empty() {
        String::new()
    } else {
        format!(" [{}]", options.join(", "))
    };
    format!("{kind} {} = {}{options};", field.name(), field.number())
}

fn label(field: &FieldDescriptorProto, syntax: Syntax) -> &'static str {
    match field.label() {
        Label::Repeated => "repeated ",
        Label::Required => "required ",
        Label::Optional
            if field.proto3_optional()
                || (syntax == Syntax::Proto2 && field.oneof_index.is_none()) =>
        {
            "optional "
        }
        Label::Optional => "",
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    field.type_name.clone().unwrap_or_else(|| {
        field
            .r#type()
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase()
    })
}

fn option_lines(all: &DynamicMessage) -> Lines {
    options(all)
        .iter()
        .map(|option| format!("option {option};"))
        .collect()
}

/// Each as `name = value`.
fn options(all: &DynamicMessage) -> Vec<String> {
    let standard = all
        .fields()
        .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let custom = all
        .extensions()
        .map(|(field, value)| (format!("({})", field.full_name()), field.kind(), value));
    let options = standard.chain(custom).flat_map(|(name, kind, values)| {
        values
            .as_list()
            .unwrap_or(std::slice::from_ref(values))
            .iter()
            .map(move |value| {
                match kind
                    .as_enum()
                    .and_then(|known| known.get_value(value.as_enum_number()?))
                {
                    Some(constant) => format!("{name} = {}", constant.name()),
                    None => format!("{name} = {value}"),
                }
            })
    });
    options.collect()
}
