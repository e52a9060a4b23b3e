//! Prints a Protobuf descriptor as a `.proto` file: for the clients that read only text, and to compare schemas.

use std::collections::VecDeque;

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::compatibility::oneof;

type Lines = Vec<String>;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Order {
    /// Keeps the index of each nested message, which the maps before it raise.
    Declared,
    /// As Confluent's registry prints a message: fields, then oneofs, then nested types.
    ByKind,
    /// Also sorts imports, fields, enum values, reserved numbers and extensions.
    Sorted,
}

impl Order {
    fn arrange<T: Ord>(self, parts: impl Iterator<Item = T>) -> Vec<T> {
        let mut parts: Vec<_> = parts.collect();
        if self == Self::Sorted {
            parts.sort();
        }
        parts
    }
}

/// The text of the file, without comments.
pub(crate) fn print(file: &FileDescriptor, order: Order) -> String {
    let syntax = match file.syntax() {
        Syntax::Proto2 => "proto2",
        Syntax::Proto3 => "proto3",
    };
    let mut lines = vec![format!("syntax = {syntax:?};")];
    if !file.package_name().is_empty() {
        lines.push(format!("package {};", file.package_name()));
    }
    lines.extend(imports(file, order));
    lines.extend(option_lines(&file.options()));
    lines.extend(file.messages().flat_map(|inner| message(&inner, order)));
    lines.extend(file.enums().flat_map(|inner| enumeration(&inner, order)));
    lines.extend(
        order
            .arrange(file.extensions().map(|inner| extension(&inner)))
            .concat(),
    );
    lines.extend(file.services().flat_map(|inner| service(&inner)));
    lines.join("\n") + "\n"
}

fn imports(file: &FileDescriptor, order: Order) -> Lines {
    let descriptor = file.file_descriptor_proto();
    let mut lines = order.arrange((0..).zip(&descriptor.dependency).map(|(index, path)| {
        let public = if descriptor.public_dependency.contains(&index) {
            "public "
        } else {
            ""
        };
        format!("import {public}{path:?};")
    }));
    if order == Order::ByKind {
        lines.sort_by_key(|line| line.starts_with("import public"));
    }
    lines
}

fn block(head: &str, body: impl IntoIterator<Item = String>) -> Lines {
    let body = body.into_iter().map(|line| format!("  {line}"));
    [format!("{head} {{")]
        .into_iter()
        .chain(body)
        .chain(["}".to_owned()])
        .collect()
}

fn message(descriptor: &MessageDescriptor, order: Order) -> Lines {
    block(
        &format!("message {}", descriptor.name()),
        message_body(descriptor, order),
    )
}

fn message_body(descriptor: &MessageDescriptor, order: Order) -> Lines {
    let names = descriptor
        .reserved_names()
        .map(|name| format!("reserved {name:?};"));
    let reserved = descriptor
        .reserved_ranges()
        .map(|range| format!("reserved {} to {};", range.start, range.end - 1));
    let extensible = descriptor
        .extension_ranges()
        .map(|range| format!("extensions {} to {};", range.start, range.end - 1));

    let mut lines = option_lines(&descriptor.options());
    lines.extend(fields_and_messages(descriptor, order));
    lines.extend(order.arrange(names.chain(reserved).chain(extensible)));
    lines.extend(
        descriptor
            .child_enums()
            .flat_map(|inner| enumeration(&inner, order)),
    );
    lines.extend(
        order
            .arrange(descriptor.child_extensions().map(|inner| extension(&inner)))
            .concat(),
    );
    lines
}

fn fields_and_messages(descriptor: &MessageDescriptor, order: Order) -> Lines {
    let numbers = order.arrange(
        descriptor
            .descriptor_proto()
            .field
            .iter()
            .map(|field| field.number() as u32),
    );
    let mut fields: Vec<_> = numbers
        .into_iter()
        .filter_map(|number| descriptor.get_field(number))
        .collect();
    if order != Order::Declared {
        fields.sort_by_key(|field| {
            (
                oneof(field).is_none() && field.is_group(),
                oneof(field).is_some(),
            )
        });
    }
    let implied: Vec<_> = fields.iter().filter_map(implied_type).collect();
    let mut nested: VecDeque<_> = descriptor
        .child_messages()
        .filter(|inner| !implied.contains(inner))
        .collect();

    let mut lines = Lines::new();
    let mut printed = Vec::new();
    for next in &fields {
        if let Some(own) = implied_type(next).filter(|_| order == Order::Declared) {
            let earlier = nested.partition_point(|inner| inner.path() < own.path());
            lines.extend(
                nested
                    .drain(..earlier)
                    .flat_map(|inner| message(&inner, order)),
            );
        }
        match oneof(next) {
            None => lines.extend(field(next, order)),
            Some(choice) if printed.contains(&choice) => {}
            Some(choice) => {
                lines.extend(oneof_block(&choice, order));
                printed.push(choice);
            }
        }
    }
    lines.extend(nested.iter().flat_map(|inner| message(inner, order)));
    lines
}

/// The nested type that a map or a group declares.
fn implied_type(field: &FieldDescriptor) -> Option<MessageDescriptor> {
    let inner = field.kind().as_message()?.clone();
    // In a hostile descriptor, groups can share their type, or have that of the message around them.
    let is_own_group = field.is_group()
        && inner.parent_message().as_ref() == Some(field.parent_message())
        && inner.name().to_lowercase() == field.name();
    (field.is_map() || is_own_group).then_some(inner)
}

fn oneof_block(choice: &OneofDescriptor, order: Order) -> Lines {
    let fields = order.arrange(choice.fields().map(|inner| field(&inner, order)));
    block(
        &format!("oneof {}", choice.name()),
        [option_lines(&choice.options()), fields.concat()].concat(),
    )
}

fn enumeration(descriptor: &EnumDescriptor, order: Order) -> Lines {
    let values = descriptor
        .enum_descriptor_proto()
        .value
        .iter()
        .filter_map(|value| descriptor.get_value_by_name(value.name()))
        .map(|value| {
            format!(
                "{} = {}{};",
                value.name(),
                value.number(),
                bracketed(&options(&value.options()))
            )
        });
    let names = descriptor
        .reserved_names()
        .map(|name| format!("reserved {name:?};"));
    let reserved = descriptor
        .reserved_ranges()
        .map(|range| format!("reserved {} to {};", range.start(), range.end()));
    let body = [
        option_lines(&descriptor.options()),
        order.arrange(values.chain(names).chain(reserved)),
    ];
    block(&format!("enum {}", descriptor.name()), body.concat())
}

fn service(descriptor: &ServiceDescriptor) -> Lines {
    let mut lines = option_lines(&descriptor.options());
    for method in descriptor.methods() {
        let [request, response] = [method.is_client_streaming(), method.is_server_streaming()]
            .map(|is_stream| if is_stream { "stream " } else { "" });
        let head = format!(
            "rpc {}({request}.{}) returns ({response}.{})",
            method.name(),
            method.input().full_name(),
            method.output().full_name()
        );
        match option_lines(&method.options()) {
            options if options.is_empty() => lines.push(head + ";"),
            options => lines.extend(block(&head, options)),
        }
    }
    block(&format!("service {}", descriptor.name()), lines)
}

fn extension(descriptor: &ExtensionDescriptor) -> Lines {
    let declared = descriptor.field_descriptor_proto();
    let kind = format!(
        "{}{}",
        label(declared, descriptor.parent_file().syntax()),
        type_name(declared)
    );
    block(
        &format!("extend {}", declared.extendee()),
        [declaration(&kind, declared, options(&descriptor.options()))],
    )
}

fn field(descriptor: &FieldDescriptor, order: Order) -> Lines {
    let declared = descriptor.field_descriptor_proto();
    let label = label(declared, descriptor.parent_file().syntax());
    let mut options = options(&descriptor.options());
    if descriptor.json_name() != camel_case(descriptor.name()) {
        options.push(format!("json_name = {:?}", descriptor.json_name()));
    }

    let kind = match implied_type(descriptor) {
        Some(entry) if descriptor.is_map() => {
            let types: Vec<_> = entry
                .descriptor_proto()
                .field
                .iter()
                .map(type_name)
                .collect();
            format!("map<{}>", types.join(", "))
        }
        Some(group) => {
            let head = format!(
                "{label}group {} = {}{}",
                group.name(),
                declared.number(),
                bracketed(&options)
            );
            return block(&head, message_body(&group, order));
        }
        None => format!("{label}{}", type_name(declared)),
    };
    vec![declaration(&kind, declared, options)]
}

/// The default of `json_name`.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

fn declaration(kind: &str, field: &FieldDescriptorProto, mut options: Vec<String>) -> String {
    options.extend(
        field
            .default_value
            .iter()
            .map(|value| match field.r#type() {
                Type::String => format!("default = \"{}\"", value.as_bytes().escape_ascii()),
                Type::Bytes => format!("default = \"{value}\""),
                // Compilers spell the same number differently.
                Type::Float | Type::Double if let Ok(number) = value.parse::<f64>() => {
                    format!("default = {number:?}").to_lowercase()
                }
                _ => format!("default = {value}"),
            }),
    );
    format!(
        "{kind} {} = {}{};",
        field.name(),
        field.number(),
        bracketed(&options)
    )
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() {
        String::new()
    } else {
        format!(" [{}]", options.join(", "))
    }
}

/// The label in the text, with a space after it; empty if the field has none.
pub(crate) fn label(field: &FieldDescriptorProto, syntax: Syntax) -> &'static str {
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
    assignments(all, " =", |name| format!("({name})"))
}

fn assignments(
    message: &DynamicMessage,
    sign: &str,
    extension_name: fn(&str) -> String,
) -> Vec<String> {
    let standard = message
        .fields()
        .map(|(field, value)| (field.name().to_owned(), constants(value, &field.kind())));
    let custom = message.extensions().map(|(field, value)| {
        (
            extension_name(field.full_name()),
            constants(value, &field.kind()),
        )
    });
    standard
        .chain(custom)
        .flat_map(|(name, values)| {
            values
                .into_iter()
                .map(move |value| format!("{name}{sign} {value}"))
        })
        .collect()
}

/// A value in the text format, or the items of a repeated one. The crate would print a map in a random order.
fn constants(value: &Value, kind: &Kind) -> Vec<String> {
    let single = match (value, kind) {
        (Value::List(items), _) => {
            return items
                .iter()
                .flat_map(|item| constants(item, kind))
                .collect();
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            return Order::Sorted.arrange(entries.iter().map(|(key, value)| {
                let value = constants(value, &entry.map_entry_value_field().kind()).concat();
                format!("{{ key: {}, value: {value} }}", Value::from(key.clone()))
            }));
        }
        (Value::Message(inner), _) => format!(
            "{{ {} }}",
            assignments(inner, ":", |name| format!("[{name}]")).join(", ")
        ),
        (Value::EnumNumber(number), Kind::Enum(known)) => known
            .get_value(*number)
            .map_or_else(|| number.to_string(), |constant| constant.name().to_owned()),
        _ => value.to_string(),
    };
    vec![single]
}
