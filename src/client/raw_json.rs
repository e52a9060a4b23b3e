//! Visits the parts of a JSON text without storing them. A tree of values can need a hundred times the memory of its text.

use std::fmt;

use serde::Deserializer;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// An item of an array, or a field of an object.
pub struct JsonPart<'a> {
    /// The name of a field, with its quotes and escapes.
    pub name: Option<&'a RawValue>,
    pub value: &'a RawValue,
}

/// Passes each part of an array or an object to `visit`, in the order of the text. Fails if `json` is anything else.
pub fn for_each_part<'a>(json: &'a str, visit: impl FnMut(JsonPart<'a>)) -> serde_json::Result<()> {
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_any(PartVisitor(visit))?;
    parser.end()
}

struct PartVisitor<F>(F);

impl<'a, F: FnMut(JsonPart<'a>)> Visitor<'a> for PartVisitor<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<(), A::Error> {
        while let Some(value) = items.next_element()? {
            self.0(JsonPart { name: None, value });
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<(), A::Error> {
        while let Some((name, value)) = fields.next_entry()? {
            self.0(JsonPart {
                name: Some(name),
                value,
            });
        }
        Ok(())
    }
}
