//! Converts a record to an index document.
//!
//! Every record is indexed, whatever its content. Parts that are nested too deeply, too numerous or
//! not valid UTF-8 are left out. The record is still found by its other parts, its key and its
//! offset.

use std::collections::BTreeMap;

use chronik_protocol::records::Record;
use serde_json::{Map, Value as Json};
use tantivy::DateTime;
use tantivy::schema::{Document, Field, OwnedValue};

use super::date;
use super::keyword::fits_keyword;
use super::schema::FIELDS;
use crate::results::{FieldType, FieldTypes, add_field_type};

/// Maximum nesting of objects and arrays that are indexed.
const DEEPEST: usize = 20;
/// Maximum values of one record that are indexed by their path. Text in further values is only
/// found by a search of all text.
const MAX_VALUES: usize = 1000;
/// Value of the index field `long` for a record whose key is too long for a column. The other
/// values of that field are paths, which never contain `\0`.
pub const LONG_KEY: &str = "\0key";
/// Maximum bytes of a path or a header name.
const LONGEST_NAME: usize = 512;
/// Maximum headers of one record that are indexed.
const MAX_HEADERS: usize = 100;
/// Maximum paths of one index split. Text at further paths is only found by a search of all text.
pub const MAX_PATHS: usize = 2000;
/// New paths that one record may add, so that a single record cannot use up [`MAX_PATHS`].
const MAX_NEW_PATHS: usize = 250;
/// Characters that tantivy uses as separators in paths. Names that contain them are not indexed.
const RESERVED: [char; 2] = ['\0', '\u{1}'];

/// The JSON field with the document's own time. Searches by `@timestamp` use the record's timestamp
/// if a document does not have this field.
const MOMENT: &str = "@timestamp";
/// The field for values that are plain text.
pub const MESSAGE: &str = "message";

#[derive(Debug)]
pub struct IndexedRecord {
    /// The values of all index fields except `doc`. The field `all` also includes the texts in
    /// `doc`. They are not copied to this list: `texts` adds them when tantivy reads the document.
    fields: Vec<(Field, OwnedValue)>,
    doc: Option<OwnedValue>,
}

impl Document for IndexedRecord {
    type Value<'a> = &'a OwnedValue;
    type FieldsValuesIter<'a> = std::vec::IntoIter<(Field, &'a OwnedValue)>;

    fn iter_fields_and_values(&self) -> Self::FieldsValuesIter<'_> {
        let mut all = Vec::with_capacity(self.fields.len() + 8);
        all.extend(self.fields.iter().map(|(field, value)| (*field, value)));
        if let Some(doc) = &self.doc {
            all.push((FIELDS.doc, doc));
            texts(doc, &mut all);
        }
        all.into_iter()
    }
}

/// Adds the texts of the value to the field `all`, without a copy.
fn texts<'a>(value: &'a OwnedValue, all: &mut Vec<(Field, &'a OwnedValue)>) {
    match value {
        OwnedValue::Str(_) => all.push((FIELDS.all, value)),
        OwnedValue::Array(values) => values.iter().for_each(|value| texts(value, all)),
        OwnedValue::Object(fields) => fields.iter().for_each(|(_, value)| texts(value, all)),
        _ => {}
    }
}

/// A record's value as a JSON object; plain text becomes `{"message": TEXT}`. `None` if it is not
/// valid UTF-8.
pub fn to_json_object(value: &[u8]) -> Option<Map<String, Json>> {
    let text = std::str::from_utf8(value).ok()?;
    parse_object(text).or_else(|| {
        let message = Json::String(text.to_owned());
        Some(Map::from_iter([(MESSAGE.to_owned(), message)]))
    })
}

/// Parses text that is a JSON object; `None` for any other text.
pub fn parse_object(text: &str) -> Option<Map<String, Json>> {
    let is_one = text.trim_start().starts_with('{');
    is_one.then(|| serde_json::from_str(text).ok()).flatten()
}

/// Converts a Kafka record to a document for the search index. If the record's value is a JSON object, also adds the
/// path and type of its fields to `field_types`.
pub fn from_record(partition: u32, record: &Record, field_types: &mut FieldTypes) -> IndexedRecord {
    let mut fields = place(partition, record);
    if let Some(key) = record.key.as_deref().and_then(text) {
        if fits_keyword(key) {
            fields.push((FIELDS.key, OwnedValue::Str(key.to_owned())));
        } else {
            fields.push((FIELDS.long, OwnedValue::Str(LONG_KEY.to_owned())));
        }
        fields.push((FIELDS.all, OwnedValue::Str(key.to_owned())));
    }
    fields.extend(headers(record));
    let object = record.value.as_deref().and_then(to_json_object);
    let own = object.as_ref().and_then(own_moment);
    if let Some(moment) = own.or_else(|| time(record.timestamp)) {
        fields.push((FIELDS.moment, OwnedValue::Date(moment)));
    }
    let doc = object.map(|object| {
        let mut walk = ValueVisitor::new(field_types, &mut fields);
        let doc = walk.object(object, DEEPEST);
        OwnedValue::Object(doc)
    });
    IndexedRecord { fields, doc }
}

/// Builds a search index entry with only the partition, offset and timestamp of a record. This is the fallback if the
/// indexer panics on the record's content.
pub fn without_content(partition: u32, record: &Record) -> IndexedRecord {
    let mut fields = place(partition, record);
    let time = time(record.timestamp);
    fields.extend(time.map(|time| (FIELDS.moment, OwnedValue::Date(time))));
    IndexedRecord { fields, doc: None }
}

fn place(partition: u32, record: &Record) -> Vec<(Field, OwnedValue)> {
    let mut fields = vec![
        (FIELDS.partition, OwnedValue::I64(i64::from(partition))),
        (FIELDS.offset, OwnedValue::I64(record.offset)),
    ];
    if let Some(time) = time(record.timestamp) {
        fields.push((FIELDS.timestamp, OwnedValue::Date(time)));
    }
    fields
}

/// Parses the document's `@timestamp`, which is a date or a number of milliseconds since the epoch.
/// `None` if it is missing or invalid; the record's timestamp is then used instead.
fn own_moment(object: &Map<String, Json>) -> Option<DateTime> {
    match object.get(MOMENT)? {
        Json::String(text) => date::parse(text),
        value => value.as_i64().and_then(time),
    }
}

/// Converts a timestamp; `None` if the index cannot hold it.
fn time(timestamp: i64) -> Option<DateTime> {
    let fits = timestamp >= 0 && timestamp.checked_mul(1_000_000).is_some();
    fits.then(|| DateTime::from_timestamp_millis(timestamp))
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

fn headers(record: &Record) -> Vec<(Field, OwnedValue)> {
    let mut named: BTreeMap<&str, Vec<OwnedValue>> = BTreeMap::new();
    let mut fields = Vec::new();
    for (name, value) in record.headers.iter().take(MAX_HEADERS) {
        let name = text(name).filter(|name| is_name(name));
        let value = value.as_deref().and_then(text);
        if let (Some(name), Some(value)) = (name, value) {
            let value = OwnedValue::Str(value.to_owned());
            fields.push((FIELDS.all, value.clone()));
            named.entry(name).or_default().push(value);
        }
    }
    if !named.is_empty() {
        let named = named.into_iter();
        let named = named.map(|(name, values)| (name.to_owned(), OwnedValue::Array(values)));
        fields.push((FIELDS.headers, OwnedValue::Object(named.collect())));
    }
    fields
}

fn is_name(name: &str) -> bool {
    name.len() <= LONGEST_NAME && !name.contains(RESERVED)
}

struct ValueVisitor<'a> {
    kinds: &'a mut FieldTypes,
    /// Values for fields other than `doc`.
    aside: &'a mut Vec<(Field, OwnedValue)>,
    path: String,
    values: usize,
    new_paths: usize,
}

impl<'a> ValueVisitor<'a> {
    fn new(kinds: &'a mut FieldTypes, aside: &'a mut Vec<(Field, OwnedValue)>) -> Self {
        Self {
            kinds,
            aside,
            path: String::new(),
            values: 0,
            new_paths: 0,
        }
    }

    fn object(&mut self, object: Map<String, Json>, deeper: usize) -> Vec<(String, OwnedValue)> {
        let mut fields = Vec::with_capacity(object.len().min(MAX_VALUES));
        for (name, value) in object {
            let parent = self.path.len();
            if parent > 0 {
                self.path.push('.');
            }
            self.path.push_str(&name);
            let is_named = !name.contains(RESERVED) && self.path.len() <= LONGEST_NAME;
            let value = if is_named {
                self.value(value, deeper)
            } else {
                self.nameless(value, deeper)
            };
            if let Some(value) = value {
                fields.push((name, value));
            }
            self.path.truncate(parent);
        }
        fields
    }

    fn value(&mut self, value: Json, deeper: usize) -> Option<OwnedValue> {
        let (value, kind) = match value {
            Json::Null => return None,
            Json::Array(_) | Json::Object(_) if deeper == 0 => return self.nameless(value, 0),
            Json::Array(values) => {
                let values = values.into_iter();
                let values = values.filter_map(|value| self.value(value, deeper - 1));
                return Some(OwnedValue::Array(values.collect()));
            }
            Json::Object(object) => {
                return Some(OwnedValue::Object(self.object(object, deeper - 1)));
            }
            Json::Bool(truth) => (OwnedValue::Bool(truth), FieldType::Boolean),
            Json::Number(number) => self.number(&number)?,
            Json::String(text) => self.text(text),
        };
        self.values += 1;
        if self.values <= MAX_VALUES && self.knows(kind) {
            return Some(value);
        }
        if let OwnedValue::Str(_) = value {
            self.aside.push((FIELDS.all, value));
        }
        None
    }

    fn number(&mut self, number: &serde_json::Number) -> Option<(OwnedValue, FieldType)> {
        if let Some(whole) = number.as_i64() {
            let words = OwnedValue::Str(whole.to_string());
            self.aside.push((FIELDS.all, words));
            return Some((OwnedValue::I64(whole), FieldType::Long));
        }
        // Integers that do not fit into an `i64` are indexed as floats, so that the index has only
        // these two types of numbers.
        let number = number.as_f64().filter(|number| number.is_finite())?;
        Some((OwnedValue::F64(number), FieldType::Double))
    }

    fn text(&mut self, text: String) -> (OwnedValue, FieldType) {
        if let Some(moment) = date::parse(&text) {
            self.aside.push((FIELDS.all, OwnedValue::Str(text)));
            return (OwnedValue::Date(moment), FieldType::Date);
        }
        if !fits_keyword(&text) {
            self.note_long();
        }
        (OwnedValue::Str(text), FieldType::Text)
    }

    /// Adds this path and its parents to the field `long`, because a text at this path is too long
    /// for a column. An `exists` query still finds the record by these paths.
    fn note_long(&mut self) {
        let dots = self.path.match_indices('.').map(|(at, _)| at);
        for end in dots.chain([self.path.len()]) {
            let path = OwnedValue::Str(self.path[..end].to_owned());
            self.aside.push((FIELDS.long, path));
        }
    }

    /// Whether this path is indexed. A new path is added while the limits allow it.
    fn knows(&mut self, kind: FieldType) -> bool {
        if !self.kinds.contains_key(&self.path) {
            if self.kinds.len() >= MAX_PATHS || self.new_paths >= MAX_NEW_PATHS {
                return false;
            }
            self.new_paths += 1;
        }
        add_field_type(self.kinds, &self.path, kind);
        true
    }

    /// Adds the texts of a value to the field `all` only, because its path is not indexed.
    fn nameless(&mut self, value: Json, deeper: usize) -> Option<OwnedValue> {
        match value {
            Json::String(text) => self.aside.push((FIELDS.all, OwnedValue::Str(text))),
            Json::Array(values) if deeper > 0 => {
                for value in values {
                    self.nameless(value, deeper - 1);
                }
            }
            Json::Object(object) if deeper > 0 => {
                for (_, value) in object {
                    self.nameless(value, deeper - 1);
                }
            }
            _ => {}
        }
        None
    }
}
