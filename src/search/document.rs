//! A record as search sees it: a sequence of values, each with its place.
//!
//! The JSON of a record is visited, not stored, so a wide or deep record needs no more memory than its own bytes.

use std::borrow::Cow;
use std::fmt;
use std::ops::ControlFlow;

use chronik_protocol::records::Record;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::scalar::{Number, Scalar};

/// The path of a value that is in no JSON object.
pub(crate) const MESSAGE: &str = "message";
/// The path of a document's own time. If the document lacks it, the record's timestamp counts.
pub(crate) const DATE: &str = "@timestamp";

/// Where in a record a value is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// The names of the enclosing JSON fields, joined by dots. The items of an array have the array's path.
    Path(&'a str),
    Key,
    Header(&'a str),
    Partition,
    Offset,
    Timestamp,
    /// The record's timestamp again, in place of a missing [`DATE`].
    DefaultDate,
}

/// Receives the values of a record.
pub(crate) trait ValueSink {
    /// `Break` ends the visit.
    fn value(&mut self, place: Place<'_>, value: Scalar<'_>) -> ControlFlow<()>;

    /// Forgets the values so far. They came from a text that began like JSON, but is none.
    fn restart(&mut self);

    /// If not, the record's value is skipped. Reading it is most of the work.
    fn needs_document(&self) -> bool {
        true
    }
}

/// Passes all values of a decoded record to the sink, except nulls. Invalid UTF-8 is replaced, as by `consume`.
pub(crate) fn visit(partition: u32, record: &Record, sink: &mut dyn ValueSink) -> ControlFlow<()> {
    let has_date = match &record.value {
        Some(value) if sink.needs_document() => visit_value(&to_text(value), sink)?.has_date,
        _ => false,
    };
    if let Some(key) = &record.key {
        sink.value(Place::Key, Scalar::Text(&String::from_utf8_lossy(key)))?;
    }
    for (name, value) in &record.headers {
        if let Some(value) = value {
            let name = String::from_utf8_lossy(name);
            sink.value(
                Place::Header(&name),
                Scalar::Text(&String::from_utf8_lossy(value)),
            )?;
        }
    }
    if record.timestamp >= 0 {
        sink.value(Place::Timestamp, Scalar::of_ms(record.timestamp))?;
        if !has_date {
            sink.value(Place::DefaultDate, Scalar::of_ms(record.timestamp))?;
        }
    }
    sink.value(Place::Partition, Scalar::Number(Number::integer(partition)))?;
    sink.value(
        Place::Offset,
        Scalar::Number(Number::integer(record.offset)),
    )
}

/// The document of a record's value as JSON text. An object keeps its exact text, with all digits of its numbers.
pub(crate) fn source(value: Option<&[u8]>) -> String {
    struct Ignore;
    impl ValueSink for Ignore {
        fn value(&mut self, _: Place<'_>, _: Scalar<'_>) -> ControlFlow<()> {
            ControlFlow::Continue(())
        }

        fn restart(&mut self) {}
    }
    let Some(value) = value else {
        return String::from("null");
    };
    let text = to_text(value);
    match visit_value(&text, &mut Ignore) {
        ControlFlow::Continue(shape) if shape.is_object => text.trim().to_owned(),
        _ => serde_json::json!({ MESSAGE: text }).to_string(),
    }
}

/// `from_utf8` checks valid text several times faster than `from_utf8_lossy`.
fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

#[derive(Default)]
struct ValueShape {
    is_object: bool,
    has_date: bool,
}

fn visit_value(text: &str, sink: &mut dyn ValueSink) -> ControlFlow<(), ValueShape> {
    let json = text.trim_start();
    if json.starts_with(['{', '[', '"']) {
        let mut walk = JsonWalk {
            sink,
            path: String::new(),
            has_date: false,
            is_stopped: false,
        };
        let mut parser = serde_json::Deserializer::from_str(text);
        if walk
            .deserialize(&mut parser)
            .and_then(|()| parser.end())
            .is_ok()
        {
            return ControlFlow::Continue(ValueShape {
                is_object: json.starts_with('{'),
                has_date: walk.has_date,
            });
        }
        if walk.is_stopped {
            return ControlFlow::Break(());
        }
        sink.restart();
    }
    sink.value(Place::Path(MESSAGE), Scalar::Text(text))?;
    ControlFlow::Continue(ValueShape::default())
}

struct JsonWalk<'s> {
    sink: &'s mut dyn ValueSink,
    path: String,
    has_date: bool,
    /// Whether the sink has ended the visit. The parser can only be stopped by an error.
    is_stopped: bool,
}

impl JsonWalk<'_> {
    fn emit<E: Error>(&mut self, value: Scalar<'_>) -> Result<(), E> {
        self.has_date |= self.path == DATE;
        let path = if self.path.is_empty() {
            MESSAGE
        } else {
            &self.path
        };
        self.is_stopped = self.sink.value(Place::Path(path), value).is_break();
        if self.is_stopped {
            return Err(E::custom("stopped"));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut JsonWalk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut JsonWalk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<(), E> {
        self.emit(Scalar::Bool(flag))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<(), E> {
        self.emit(Scalar::Number(Number::integer(number)))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        self.emit(Scalar::Number(Number::integer(number)))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<(), E> {
        self.emit(Scalar::Number(Number::fraction(number)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.emit(Scalar::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(&mut *self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let parent = self.path.len();
        while fields.next_key_seed(AppendName(&mut self.path))?.is_some() {
            fields.next_value_seed(&mut *self)?;
            self.path.truncate(parent);
        }
        Ok(())
    }
}

/// Appends the name of a field to a path, without a copy in between.
struct AppendName<'p>(&'p mut String);

impl<'de> DeserializeSeed<'de> for AppendName<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for AppendName<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<(), E> {
        if !self.0.is_empty() {
            self.0.push('.');
        }
        self.0.push_str(name);
        Ok(())
    }
}
