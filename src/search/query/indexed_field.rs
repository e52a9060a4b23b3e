//! Maps the fields of a query to the fields of the index.

use tantivy::schema::{Field as Indexed, Term};

use crate::index::schema::FIELDS;
use crate::request::Field;

/// Where the index stores a field of a query.
#[derive(Debug, Clone)]
pub enum IndexedField {
    /// The words of all text, or the words of the text at a path.
    Text(FieldPath),
    /// Whole values in the inverted index: keys and headers.
    Exact(FieldPath),
    /// Whole values at a path, in a column.
    Keyword(FieldPath),
    /// A number or a time of the record, such as its offset or timestamp.
    Number(NumericField),
}

/// A field of the index, and a path inside that field.
#[derive(Debug, Clone)]
pub struct FieldPath {
    field: Indexed,
    name: &'static str,
    path: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NumericField {
    /// All records of an index split have the same value, so a query matches all of them or none.
    Partition,
    /// Offsets ascend in an index split, so a range of them is found by binary search.
    Offset,
    /// The record's timestamp. Records without a timestamp have no value.
    Timestamp,
    /// The document's own `@timestamp`, or else the record's timestamp.
    Date,
}

impl NumericField {
    /// The name of the field's column (fast field) in tantivy.
    pub fn column(self) -> &'static str {
        match self {
            Self::Partition => "partition",
            Self::Offset => "offset",
            Self::Timestamp => "timestamp",
            Self::Date => "moment",
        }
    }
}

impl IndexedField {
    /// Maps a field of a query to where and how the index stores it.
    pub fn of(field: &Field) -> Self {
        match field {
            Field::AllText => Self::Text(FieldPath::field(FIELDS.all, "all")),
            Field::Key => Self::Exact(FieldPath::field(FIELDS.key, "key")),
            Field::Header(name) => Self::Exact(FieldPath::path(FIELDS.headers, "headers", name)),
            Field::Path(path) => Self::Text(FieldPath::path(FIELDS.doc, "doc", path)),
            Field::Keyword(path) => Self::Keyword(FieldPath::path(FIELDS.doc, "doc", path)),
            Field::Partition => Self::Number(NumericField::Partition),
            Field::Offset => Self::Number(NumericField::Offset),
            Field::Timestamp => Self::Number(NumericField::Timestamp),
            Field::Date => Self::Number(NumericField::Date),
        }
    }

    /// The name of the index column that is used to sort and aggregate by this field. `None` for a full-text field
    /// without a JSON path, which has no column.
    pub fn column(&self) -> Option<String> {
        match self {
            Self::Text(place) if place.path.is_none() => None,
            Self::Text(place) | Self::Exact(place) | Self::Keyword(place) => Some(place.column()),
            Self::Number(number) => Some(number.column().to_owned()),
        }
    }
}

impl FieldPath {
    fn field(field: Indexed, name: &'static str) -> Self {
        Self {
            field,
            name,
            path: None,
        }
    }

    fn path(field: Indexed, name: &'static str, path: &str) -> Self {
        Self {
            field,
            name,
            path: Some(path.replace('\\', "\\\\")),
        }
    }

    /// Returns the field of the search index's tantivy schema under which this path's values are indexed.
    pub fn schema_field(&self) -> Indexed {
        self.field
    }

    /// Whether this search field is inside the record's JSON value. Such a field can hold any JSON type; all other
    /// fields hold text.
    pub fn is_document(&self) -> bool {
        self.field == FIELDS.doc
    }

    /// An index term that has only the field and its JSON path. The caller appends the value.
    pub fn term_without_value(&self) -> Term {
        match &self.path {
            Some(path) => Term::from_field_json_path(self.field, path, true),
            None => Term::from_field_text(self.field, ""),
        }
    }

    /// The index term for a word in this field.
    pub fn word_term(&self, word: &str) -> Term {
        match &self.path {
            Some(_) => {
                let mut term = self.term_without_value();
                term.append_type_and_str(word);
                term
            }
            None => Term::from_field_text(self.field, word),
        }
    }

    /// The name of this field's column in the search library tantivy: `NAME` for a top-level field, and `NAME.PATH` for
    /// a value inside a JSON field.
    pub fn column(&self) -> String {
        match &self.path {
            Some(path) => format!("{}.{path}", self.name),
            None => self.name.to_owned(),
        }
    }

    /// Returns the text to look up in the index field `long` to find records whose value at this JSON path was too long
    /// to index as a keyword. The text is the unescaped path. Returns `None` if `self` names a whole index field,
    /// without a JSON path.
    pub fn long_value_term(&self) -> Option<String> {
        self.path.as_ref().map(|path| path.replace("\\\\", "\\"))
    }
}
