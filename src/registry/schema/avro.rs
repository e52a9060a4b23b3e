//! Avro schemas, and the conversion between JSON and Avro's binary encoding.

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{RecordField, RecordSchema, ResolvedSchema, SchemaKind, UnionSchema};
use apache_avro::types::Value as Datum;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Schema, util};
use indexmap::IndexSet;
use serde_json::{Map, Value};

use super::{Bundle, Result, error, parse_json, require, within};

/// No record is larger.
const MAX_DATUM_BYTES: usize = 64 << 20;

/// A decoder takes three levels for an optional record, and must fit the stack of any thread.
const MAX_DATUM_DEPTH: usize = 96;
/// The conversion of a record may visit this many values, and [`STEPS_PER_BYTE`] more for each byte of its JSON.
const BASE_STEPS: usize = 100_000;
const STEPS_PER_BYTE: usize = 32;
const OBJECT_DEFAULT: &str = "chronik.default";
const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

#[derive(Debug)]
pub struct AvroSchema {
    pub(super) root: Schema,
    imports: Vec<Schema>,
    /// With sorted keys and full names. Unlike Avro's canonical form, it keeps defaults, docs and logical types.
    pub(super) canonical: String,
}

impl AvroSchema {
    pub(super) fn parse(bundle: &Bundle) -> Result<Self> {
        util::max_allocation_bytes(MAX_DATUM_BYTES);
        util::max_decode_recursion_depth(MAX_DATUM_DEPTH);
        let mut json = serde_json::from_str(&bundle.text).map_err(error)?;
        let imports = bundle
            .imports
            .values()
            .map(|text| without_object_defaults(text));
        let (root, imports) = Schema::parse_str_with_list(
            &without_object_defaults(&bundle.text)?,
            imports.collect::<Result<IndexSet<_>>>()?,
        )
        .map_err(error)?;
        qualify(&mut json, "");
        let schema = Self {
            root,
            imports,
            canonical: json.to_string(),
        };
        schema.names()?;
        Ok(schema)
    }

    pub(super) fn names(&self) -> Result<ResolvedSchema<'_>> {
        ResolvedSchema::new_with_schemata(self.imports.iter().chain([&self.root]).collect())
            .map_err(error)
    }

    pub(super) fn encode(&self, json: &Value) -> Result<Vec<u8>> {
        let mut conversion = Conversion {
            names: self.names()?,
            steps_left: BASE_STEPS + STEPS_PER_BYTE * json.to_string().len(),
        };
        let datum = to_datum(json, &self.root, &mut conversion, 0)?;
        GenericDatumWriter::builder(&self.root)
            .resolved_schemata(conversion.names)
            .build()
            .and_then(|writer| writer.write_value_to_vec(datum))
            .map_err(error)
    }

    pub(super) fn decode(&self, mut data: &[u8]) -> Result<Value> {
        let reader = GenericDatumReader::builder(&self.root)
            .resolved_writer_schemata(self.names()?)
            .build();
        let mut datum = reader
            .and_then(|reader| reader.read_value(&mut data))
            .map_err(error)?;
        require(data.is_empty(), "there are bytes after the value")?;
        spell_out_floats(&mut datum);
        datum.try_into().map_err(error)
    }
}

/// The parser expands the default of a record with those of its fields, which takes exponential time and memory. So
/// such defaults move to the attribute [`OBJECT_DEFAULT`].
fn without_object_defaults(text: &str) -> Result<String> {
    fn has_object(value: &Value) -> bool {
        value.is_object()
            || value
                .as_array()
                .is_some_and(|items| items.iter().any(has_object))
    }
    fn rename(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(rename),
            Value::Object(keys) => {
                let default = keys.remove("default");
                keys.values_mut().for_each(rename);
                keys.extend(default.map(|value| {
                    (
                        if has_object(&value) {
                            OBJECT_DEFAULT
                        } else {
                            "default"
                        }
                        .to_owned(),
                        value,
                    )
                }));
            }
            _ => {}
        }
    }
    let mut json = parse_json(text)?;
    rename(&mut json);
    Ok(json.to_string())
}

/// `None` if the field has no default.
pub fn default_of(field: &RecordField) -> Option<&Value> {
    field
        .default
        .as_ref()
        .or(field.custom_attributes.get(OBJECT_DEFAULT))
}

/// JSON has no NaN and no infinity, so these become strings.
fn spell_out_floats(datum: &mut Datum) {
    match datum {
        Datum::Float(number) if !number.is_finite() => {
            *datum = number.to_string().replace("inf", "Infinity").into();
        }
        Datum::Double(number) if !number.is_finite() => {
            *datum = number.to_string().replace("inf", "Infinity").into();
        }
        Datum::Union(_, inner) => spell_out_floats(inner),
        Datum::Array(items) => items.iter_mut().for_each(spell_out_floats),
        Datum::Map(entries) => entries.values_mut().for_each(spell_out_floats),
        Datum::Record(fields) => fields
            .iter_mut()
            .map(|(_, inner)| inner)
            .for_each(spell_out_floats),
        _ => {}
    }
}

/// The definition of a type that is given by its name.
pub fn definition<'a>(schema: &'a Schema, names: &ResolvedSchema<'a>) -> &'a Schema {
    match schema {
        Schema::Ref { name } => names.get_names().get(name).copied().unwrap_or(schema),
        _ => schema,
    }
}

/// The full name of a named type, or a word such as `int`.
pub fn type_name(schema: &Schema) -> String {
    schema.name().map_or_else(
        || format!("{:?}", SchemaKind::from(schema)).to_lowercase(),
        |name| name.fullname(None),
    )
}

fn qualify(schema: &mut Value, namespace: &str) {
    match schema {
        Value::String(name)
            if !(name.contains('.')
                || namespace.is_empty()
                || PRIMITIVES.contains(&name.as_str())) =>
        {
            *name = format!("{namespace}.{name}");
        }
        Value::Array(branches) => {
            for branch in branches {
                qualify(branch, namespace);
            }
        }
        Value::Object(keys) if keys.len() == 1 => {
            *schema = schema["type"].take();
            qualify(schema, namespace);
        }
        Value::Object(keys) => qualify_definition(keys, namespace),
        _ => {}
    }
}

fn qualify_definition(keys: &mut Map<String, Value>, outer: &str) {
    let own = keys.remove("namespace");
    let mut namespace = outer.to_owned();
    if let Some(name) = keys.get_mut("name") {
        qualify(name, own.as_ref().and_then(Value::as_str).unwrap_or(outer));
        name.as_str()
            .and_then(|name| name.rsplit_once('.'))
            .unwrap_or_default()
            .0
            .clone_into(&mut namespace);
    }
    for (key, value) in keys {
        match (key.as_str(), value) {
            ("items" | "values", inner) => qualify(inner, &namespace),
            ("fields", Value::Array(fields)) => {
                for inner in fields.iter_mut().filter_map(|field| field.get_mut("type")) {
                    qualify(inner, &namespace);
                }
            }
            _ => {}
        }
    }
}

/// The state of one conversion from JSON.
struct Conversion<'a> {
    names: ResolvedSchema<'a>,
    /// Nested defaults and unions can take exponentially many steps.
    steps_left: usize,
}

/// The crate's own conversion drops fields that the schema lacks, and would hide a typo.
fn to_datum(
    json: &Value,
    schema: &Schema,
    conversion: &mut Conversion<'_>,
    depth: usize,
) -> Result<Datum> {
    // The default of a recursive field may never end.
    require(
        depth < 2 * MAX_DATUM_DEPTH,
        "the value is too deeply nested",
    )?;
    require(
        conversion.steps_left > 0,
        "the schema has too many nested defaults or unions",
    )?;
    conversion.steps_left -= 1;
    let schema = definition(schema, &conversion.names);
    let mismatch = || error(format_args!("expected {}, found {json}", type_name(schema)));
    let plain = match (schema, json) {
        (Schema::Record(record), Value::Object(keys)) => {
            return to_record(keys, record, conversion, depth + 1);
        }
        (Schema::Union(union), _) => return to_union(json, union, conversion, depth + 1),
        (Schema::Array(array), Value::Array(items)) => {
            return items
                .iter()
                .map(|item| to_datum(item, &array.items, conversion, depth + 1))
                .collect::<Result<_>>()
                .map(Datum::Array);
        }
        (Schema::Map(map), Value::Object(keys)) => {
            return keys
                .iter()
                .map(|(key, value)| {
                    Ok((
                        key.clone(),
                        to_datum(value, &map.types, conversion, depth + 1)?,
                    ))
                })
                .collect::<Result<_>>()
                .map(Datum::Map);
        }
        (Schema::Float, _)
            if json
                .as_f64()
                .is_some_and(|number| number.abs() > f32::MAX.into()) =>
        {
            None
        }
        (Schema::String | Schema::Bytes | Schema::Fixed(_), Value::Number(_)) => None,
        (Schema::Double, Value::Number(number)) => number.as_f64().map(Datum::Double),
        (Schema::Enum(known), _) if !known.symbols.iter().any(|symbol| json == symbol) => None,
        (Schema::Bytes | Schema::Fixed(_) | Schema::Decimal(_), Value::Array(_)) => {
            serde_json::from_value(json.clone()).ok().map(Datum::Bytes)
        }
        // As in Avro's JSON encoding, each character is one byte.
        (Schema::Bytes | Schema::Fixed(_) | Schema::Decimal(_), Value::String(text)) => text
            .chars()
            .map(|byte| u8::try_from(byte).ok())
            .collect::<Option<_>>()
            .map(Datum::Bytes),
        _ => Datum::try_from(json.clone()).ok(),
    };
    plain
        .and_then(|datum| datum.resolve(schema).ok())
        .ok_or_else(mismatch)
}

fn to_record(
    keys: &Map<String, Value>,
    record: &RecordSchema,
    conversion: &mut Conversion<'_>,
    depth: usize,
) -> Result<Datum> {
    for key in keys.keys() {
        require(
            record.fields.iter().any(|field| field.name == *key),
            format_args!("{} has no field {key}", record.name),
        )?;
    }
    let fields = record.fields.iter().map(|field| {
        let json = keys
            .get(&field.name)
            .or(default_of(field))
            .ok_or_else(|| error(format_args!("the field {} is missing", field.name)))?;
        Ok((
            field.name.clone(),
            to_datum(json, &field.schema, conversion, depth + 1).map_err(within(&field.name))?,
        ))
    });
    fields.collect::<Result<_>>().map(Datum::Record)
}

/// Takes the first branch that fits, or else the one that the value names, as in `{"string": "a"}`.
fn to_union(
    json: &Value,
    union: &UnionSchema,
    conversion: &mut Conversion<'_>,
    depth: usize,
) -> Result<Datum> {
    let mut branches: Vec<_> = (0..).zip(union.variants()).collect();
    // These types also accept the values of others, but round or reinterpret them.
    branches.sort_by_key(|(_, branch)| match branch {
        Schema::Float => 2,
        Schema::Double | Schema::Bytes => 1,
        _ => 0,
    });
    let branches = branches.into_iter();
    let tagged = branches.clone().filter_map(|(index, branch)| {
        Some((
            index,
            branch,
            json.as_object()
                .filter(|keys| keys.len() == 1)?
                .get(&type_name(branch))?,
        ))
    });
    let mut last = error("the union is empty");
    for (index, branch, json) in branches
        .map(|(index, branch)| (index, branch, json))
        .chain(tagged)
    {
        match to_datum(json, branch, conversion, depth + 1) {
            Ok(datum) => return Ok(Datum::Union(index, Box::new(datum))),
            Err(exhausted) if conversion.steps_left == 0 => return Err(exhausted),
            Err(mismatch) => last = mismatch,
        }
    }
    Err(last)
}
