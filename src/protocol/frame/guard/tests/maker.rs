//! Creates random frames from the schema: valid ones, and invalid ones with a chosen error.
//!
//! It shares the schema with the walker but no code. The codec checks its output.

use kafka_protocol::messages::ApiKey;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::is_flexible;
use super::super::schema::{Field, WireType, schema_of};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Request,
    Response,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefix {
    I16,
    I32,
    Varint,
}

/// Position of a count or a length in a frame.
#[derive(Debug, Clone, Copy)]
pub(super) struct Count {
    pub at: usize,
    pub prefix: Prefix,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    Valid,
    /// The n-th of the lengths that must not be null is null.
    Null(usize),
    /// Every structure has this tagged field of one byte, unless the schema has a field with this
    /// tag.
    StrayTag(u32),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Subject {
    pub key: ApiKey,
    pub version: i16,
    pub side: Side,
}

/// A frame and the positions of its counts.
#[derive(Debug)]
pub(super) struct Made {
    pub frame: Vec<u8>,
    pub counts: Vec<Count>,
    /// Number of lengths that must not be null.
    pub strict: usize,
}

pub(super) fn make(subject: Subject, plan: Plan, seed: u64) -> Made {
    let rng = StdRng::seed_from_u64(seed);
    let made = Made {
        frame: Vec::new(),
        counts: Vec::new(),
        strict: 0,
    };
    let mut maker = Maker {
        rng,
        plan,
        version: subject.version,
        flexible: false,
        made,
    };
    let schema = schema_of(subject.key);
    match subject.side {
        Side::Request => {
            maker.request_header(subject);
            maker.fields(schema.request);
        }
        Side::Response => {
            maker.response_header(subject);
            maker.fields(schema.response);
        }
    }
    maker.made
}

struct Maker {
    rng: StdRng,
    plan: Plan,
    version: i16,
    flexible: bool,
    made: Made,
}

impl Maker {
    fn request_header(&mut self, subject: Subject) {
        self.put(&(subject.key as i16).to_be_bytes());
        self.put(&subject.version.to_be_bytes());
        self.noise(4);
        // The client id has the old encoding in every version.
        self.nullable(WireType::String);
        self.flexible = is_flexible(subject.key, self.version);
        if self.flexible {
            self.tags(&[]);
        }
    }

    fn response_header(&mut self, subject: Subject) {
        self.noise(4);
        self.flexible = is_flexible(subject.key, self.version);
        // ApiVersions responses have the old header, because the client may not support the new
        // one.
        if subject.key != ApiKey::ApiVersions && self.flexible {
            self.tags(&[]);
        }
    }

    fn fields(&mut self, fields: &[Field]) {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_inline(version)) {
            if field.nullable {
                self.nullable(field.kind);
            } else {
                self.value(field.kind);
            }
        }
        if self.flexible {
            self.tags(fields);
        }
    }

    fn nullable(&mut self, kind: WireType) {
        let is_null = self.rng.random_ratio(1, 4);
        if let WireType::NullableStruct(fields) = kind {
            self.put(if is_null { &[0xff] } else { &[1] });
            if !is_null {
                self.fields(fields);
            }
        } else if is_null {
            self.length(kind, -1);
        } else {
            self.random_length(kind);
        }
    }

    /// Writes a value of a field that must not be null. [`Plan::Null`] makes one of them null.
    fn value(&mut self, kind: WireType) {
        match kind {
            WireType::Fixed(1) => {
                let flag = u8::from(self.rng.random::<bool>());
                self.put(&[flag]);
            }
            WireType::Fixed(width) => self.noise(width),
            WireType::Struct(fields) => self.fields(fields),
            _ => {
                self.made.strict += 1;
                if self.plan == Plan::Null(self.made.strict - 1) {
                    self.length(kind, -1);
                } else {
                    self.random_length(kind);
                }
            }
        }
    }

    fn random_length(&mut self, kind: WireType) {
        let length = self.rng.random_range(0..4);
        self.filled(kind, length);
    }

    fn filled(&mut self, kind: WireType, length: usize) {
        self.length(kind, length as i64);
        match kind {
            WireType::Bytes => self.noise(length),
            WireType::Array(WireType::Fixed(width)) => self.noise(length * width),
            WireType::Array(element) => {
                for _ in 0..length {
                    self.value(*element);
                }
            }
            _ => self.letters(length),
        }
    }

    fn tags(&mut self, fields: &[Field]) {
        let mut tagged: Vec<(u32, Option<&Field>)> = (0..10)
            .filter_map(|tag| self.known_tag(fields, tag))
            .map(|(tag, field)| (tag, Some(field)))
            .collect();
        if let Plan::StrayTag(tag) = self.plan
            && !fields
                .iter()
                .any(|field| field.is_tagged(tag, self.version))
        {
            tagged.push((tag, None));
        }
        for tag in [20, 300] {
            if self.rng.random_ratio(1, 6) {
                tagged.push((tag, None));
            }
        }
        self.count(Prefix::Varint);
        self.varint(tagged.len() as u32);
        for (tag, field) in tagged {
            self.tagged(tag, field);
        }
    }

    fn known_tag<'a>(&mut self, fields: &'a [Field], tag: u32) -> Option<(u32, &'a Field)> {
        let field = fields
            .iter()
            .find(|field| field.is_tagged(tag, self.version))?;
        self.rng.random_ratio(3, 4).then_some((tag, field))
    }

    /// The content of a tagged field is created separately, because its size precedes it.
    fn tagged(&mut self, tag: u32, field: Option<&Field>) {
        self.varint(tag);
        let outer_frame = std::mem::take(&mut self.made.frame);
        let outer_counts = std::mem::take(&mut self.made.counts);
        match field {
            // The codec omits fields with their default value.
            Some(field) if matches!(field.kind, WireType::Fixed(1)) => self.put(&[1]),
            Some(field) if is_length(field.kind) => self.filled(field.kind, 2),
            Some(field) => self.value(field.kind),
            None => self.noise(1),
        }
        let content = std::mem::replace(&mut self.made.frame, outer_frame);
        let counts = std::mem::replace(&mut self.made.counts, outer_counts);
        self.count(Prefix::Varint);
        self.varint(content.len() as u32);
        let base = self.made.frame.len();
        let moved = counts.into_iter().map(|count| Count {
            at: base + count.at,
            ..count
        });
        self.made.counts.extend(moved);
        self.put(&content);
    }

    fn length(&mut self, kind: WireType, length: i64) {
        match kind {
            _ if self.flexible => {
                self.count(Prefix::Varint);
                self.varint((length + 1) as u32);
            }
            WireType::String => {
                self.count(Prefix::I16);
                self.put(&(length as i16).to_be_bytes());
            }
            _ => {
                self.count(Prefix::I32);
                self.put(&(length as i32).to_be_bytes());
            }
        }
    }

    fn count(&mut self, prefix: Prefix) {
        self.made.counts.push(Count {
            at: self.made.frame.len(),
            prefix,
        });
    }

    fn varint(&mut self, value: u32) {
        self.put(&varint(value));
    }

    fn noise(&mut self, length: usize) {
        let mut bytes = vec![0; length];
        self.rng.fill(&mut bytes[..]);
        self.put(&bytes);
    }

    fn letters(&mut self, length: usize) {
        for _ in 0..length {
            let letter = self.rng.random_range(b'a'..=b'z');
            self.put(&[letter]);
        }
    }

    fn put(&mut self, bytes: &[u8]) {
        self.made.frame.extend_from_slice(bytes);
    }
}

fn is_length(kind: WireType) -> bool {
    !matches!(kind, WireType::Fixed(_) | WireType::Struct(_))
}

pub(super) fn varint(mut value: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}
