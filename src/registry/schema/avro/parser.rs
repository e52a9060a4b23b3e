//! Accepts the schemas that Java accepts with strict names and validated defaults, and drops the attributes that Java
//! drops.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{Annotations, AvroSchema, Field, Kind, Type};
use crate::schema::{Bundle, Result, error, parse_json, require, within, without_comments};

const TYPE_KEYS: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
];
const FIELD_KEYS: [&str; 6] = ["type", "name", "doc", "aliases", "default", "order"];

impl AvroSchema {
    /// Fails if the schema or one of its references is invalid.
    pub(in crate::schema) fn parse(bundle: &Bundle) -> Result<Self> {
        let mut parser = Parser::default();
        let mut root = Type::default();
        for text in bundle.texts() {
            root = parser.parse(&parse_json(&without_comments(text))?, "")?;
        }
        if let Some(name) = parser.used.difference(&parser.declared).next() {
            return Err(error(format_args!(
                "the type {name} is neither defined nor among the references"
            )));
        }

        let schema = Self {
            root,
            definitions: parser.definitions,
        };
        for definition in schema.definitions.values() {
            if let Kind::Record(fields) = &definition.kind {
                fields
                    .iter()
                    .try_for_each(|field| schema.check_default(field))?;
            }
        }
        Ok(schema)
    }

    fn check_default(&self, field: &Field) -> Result<()> {
        let text = field.default.as_ref().and_then(Value::as_str);
        if matches!(field.schema.kind, Kind::Float | Kind::Double)
            && matches!(text, Some("NaN" | "Infinity" | "-Infinity"))
        {
            return Ok(());
        }
        require(
            field
                .default
                .iter()
                .all(|value| self.is_default_of(&field.schema, value)),
            format_args!(
                "the default of the field {} does not fit its type {}",
                field.name, field.schema.name
            ),
        )
    }

    /// Java checks neither logical types, nor symbols, nor sizes here.
    fn is_default_of(&self, schema: &Type, value: &Value) -> bool {
        match (&self.resolve(schema).kind, value) {
            (Kind::Null, Value::Null)
            | (Kind::Boolean, Value::Bool(_))
            | (Kind::Float | Kind::Double, Value::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Fixed(_) | Kind::Enum { .. }, Value::String(_)) => {
                true
            }
            (Kind::Int, _) => value
                .as_i64()
                .is_some_and(|number| i32::try_from(number).is_ok()),
            (Kind::Long, _) => value.is_i64(),
            (Kind::Array(inner), Value::Array(items)) => {
                items.iter().all(|item| self.is_default_of(inner, item))
            }
            (Kind::Map(inner), Value::Object(entries)) => {
                entries.values().all(|item| self.is_default_of(inner, item))
            }
            (Kind::Union(branches), _) => branches
                .iter()
                .any(|branch| self.is_default_of(branch, value)),
            (Kind::Record(fields), Value::Object(entries)) => fields.iter().all(|field| {
                entries
                    .get(&field.name)
                    .map_or(field.default.is_some(), |inner| {
                        self.is_default_of(&field.schema, inner)
                    })
            }),
            _ => false,
        }
    }
}

#[derive(Default)]
struct Parser {
    definitions: BTreeMap<String, Type>,
    /// Also has the records whose fields are being parsed.
    declared: BTreeSet<String>,
    /// A name may be used before its definition.
    used: BTreeSet<String>,
}

impl Parser {
    fn parse(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        match json {
            Value::String(name) => Ok(match primitive(name) {
                Some(kind) => plain(kind, name),
                None => self.refer(name, namespace),
            }),
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.parse(branch, namespace));
                union(branches.collect::<Result<_>>()?)
            }
            Value::Object(_) => self.parse_object(json, namespace),
            _ => Err(error(format_args!("expected a type, found {json}"))),
        }
    }

    fn refer(&mut self, name: &str, namespace: &str) -> Type {
        let full = full_name(name, namespace);
        let lacks_namespace = !self.declared.contains(&full) && self.declared.contains(name);
        let name = if lacks_namespace { name } else { &full };
        self.used.insert(name.to_owned());
        plain(Kind::Reference, name)
    }

    fn parse_object(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        let name = text(json, "type")?;
        let mut inner = |key| {
            self.parse(&json[key], namespace)
                .map(Box::new)
                .map_err(within(key))
        };
        let kind = match name {
            "array" => Kind::Array(inner("items")?),
            "map" => Kind::Map(inner("values")?),
            "record" | "error" | "enum" | "fixed" => return self.define(json, namespace),
            _ => match primitive(name) {
                Some(kind) => kind,
                None => return Ok(self.refer(name, namespace)),
            },
        };
        Ok(Type {
            properties: properties(json, &TYPE_KEYS),
            ..plain(kind, name)
        })
    }

    fn define(&mut self, json: &Value, outer: &str) -> Result<Type> {
        let name = full_name(
            text(json, "name")?,
            json["namespace"].as_str().unwrap_or(outer),
        );
        name.split('.').try_for_each(check_name)?;
        require(
            primitive(&name).is_none(),
            format_args!("{name} is a built-in type"),
        )?;
        self.declared.insert(name.clone());

        let namespace = name.rsplit_once('.').unwrap_or_default().0;
        let kind = match text(json, "type")? {
            "enum" => enumeration(json),
            "fixed" => fixed(json),
            _ => self.parse_record(json, namespace),
        };
        let mut definition = Type {
            annotations: annotations(json, namespace)?,
            properties: properties(json, &TYPE_KEYS),
            ..plain(kind.map_err(within(&name))?, &name)
        };
        for alias in &definition.annotations.aliases {
            alias.split('.').try_for_each(check_name)?;
        }
        if matches!(definition.kind, Kind::Enum { .. }) {
            definition.properties.remove("default");
        }

        let mut reference = plain(Kind::Reference, &name);
        if let Some(first) = self.definitions.get(&name) {
            require(
                without_annotations(first.clone()) == without_annotations(definition.clone()),
                format_args!("{name} has two different definitions"),
            )?;
            reference.redefinition = Some(Box::new(definition));
        } else {
            self.definitions.insert(name, definition);
        }
        Ok(reference)
    }

    fn parse_record(&mut self, json: &Value, namespace: &str) -> Result<Kind> {
        let fields = json["fields"]
            .as_array()
            .ok_or_else(|| error("`fields` must be an array"))?;
        let fields = fields
            .iter()
            .map(|field| self.parse_field(field, namespace))
            .collect::<Result<Vec<_>>>()?;
        check_unique(fields.iter().map(|field| &field.name))?;
        Ok(Kind::Record(fields))
    }

    fn parse_field(&mut self, json: &Value, namespace: &str) -> Result<Field> {
        let name = text(json, "name")?;
        check_name(name)?;
        let schema = self.parse(&json["type"], namespace).map_err(within(name))?;
        let order = json
            .get("order")
            .map_or(Ok("ascending"), |_| text(json, "order"))?
            .to_lowercase();
        require(
            ["ascending", "descending", "ignore"].contains(&order.as_str()),
            "`order` must be ascending, descending or ignore",
        )?;
        Ok(Field {
            name: name.to_owned(),
            default: json
                .get("default")
                .map(|value| float_default(value, &schema).unwrap_or_else(|| value.clone())),
            schema,
            order,
            annotations: annotations(json, "")?,
            properties: properties(json, &FIELD_KEYS),
        })
    }
}

/// For a float, `1`, `1.0` and `"1"` are the same default.
fn float_default(default: &Value, schema: &Type) -> Option<Value> {
    let number: f64 = default
        .as_f64()
        .or_else(|| default.as_str()?.parse().ok())?;
    (matches!(schema.kind, Kind::Float | Kind::Double) && number.is_finite()).then(|| number.into())
}

fn plain(kind: Kind, name: &str) -> Type {
    Type {
        kind,
        name: name.to_owned(),
        ..Type::default()
    }
}

fn primitive(name: &str) -> Option<Kind> {
    Some(match name {
        "null" => Kind::Null,
        "boolean" => Kind::Boolean,
        "int" => Kind::Int,
        "long" => Kind::Long,
        "float" => Kind::Float,
        "double" => Kind::Double,
        "bytes" => Kind::Bytes,
        "string" => Kind::String,
        _ => return None,
    })
}

fn union(branches: Vec<Type>) -> Result<Type> {
    require(
        !branches
            .iter()
            .any(|branch| matches!(branch.kind, Kind::Union(_))),
        "a union contains a union",
    )?;
    check_unique(branches.iter().map(|branch| &branch.name))?;
    Ok(plain(Kind::Union(branches), "union"))
}

fn enumeration(json: &Value) -> Result<Kind> {
    let symbols = texts(json, "symbols")?;
    symbols.iter().try_for_each(|symbol| check_name(symbol))?;
    check_unique(&symbols)?;
    let default = json["default"].as_str().map(str::to_owned);
    require(
        default.iter().all(|symbol| symbols.contains(symbol)),
        "the default is not among the symbols",
    )?;
    Ok(Kind::Enum { symbols, default })
}

fn fixed(json: &Value) -> Result<Kind> {
    let size = json["size"]
        .as_u64()
        .filter(|size| i32::try_from(*size).is_ok());
    size.map(|size| Kind::Fixed(size as usize))
        .ok_or_else(|| error("`size` must be a number of bytes"))
}

fn annotations(json: &Value, namespace: &str) -> Result<Annotations> {
    let aliases = json
        .get("aliases")
        .map(|_| texts(json, "aliases"))
        .transpose()?;
    Ok(Annotations {
        doc: json["doc"].as_str().map(str::to_owned),
        aliases: aliases
            .iter()
            .flatten()
            .map(|alias| full_name(alias, namespace))
            .collect(),
    })
}

/// The result is JSON, because serialization also drops the redefinitions of nested types.
fn without_annotations(mut definition: Type) -> Value {
    definition.annotations = Annotations::default();
    if let Kind::Record(fields) = &mut definition.kind {
        for field in fields {
            field.annotations = Annotations::default();
        }
    }
    serde_json::to_value(definition).expect("all keys are strings")
}

fn properties(json: &Value, reserved: &[&str]) -> Map<String, Value> {
    json.as_object()
        .into_iter()
        .flatten()
        .filter(|(key, _)| !reserved.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn text<'a>(json: &'a Value, key: &str) -> Result<&'a str> {
    json[key]
        .as_str()
        .ok_or_else(|| error(format_args!("`{key}` must be a string in {json}")))
}

fn texts(json: &Value, key: &str) -> Result<Vec<String>> {
    serde_json::from_value(json[key].clone())
        .map_err(|_| error(format_args!("`{key}` must be an array of strings")))
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn check_name(name: &str) -> Result<()> {
    require(
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
        format_args!("the name {name:?} must match [A-Za-z_][A-Za-z0-9_]*"),
    )
}

fn check_unique<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<()> {
    let mut seen = BTreeSet::new();
    names
        .into_iter()
        .try_for_each(|name| require(seen.insert(name), format_args!("{name} occurs twice")))
}
