//! Checks a whole frame before the codec decodes it, field by field and without allocating.
//!
//! The codec allocates memory for every count that it reads, so eight bytes could make it allocate
//! gigabytes. In a frame that passes this check, the bytes after each count can hold that many
//! elements, and there are at most [`MAX_REQUEST_ELEMENTS`] (or [`MAX_RESPONSE_ELEMENTS`]) elements
//! in total. A response must end with its last field. A request may have more bytes after it: Kafka
//! ignores them, and librdkafka sends some after its Metadata request for all topics. The codec
//! checks the content of strings.

mod schema;
#[cfg(test)]
mod tests;

use kafka_protocol::messages::ApiKey;

use self::schema::{Field, WireType, schema_of};
use super::FrameError;

/// Maximum number of array elements and tagged fields in a request. It limits memory: one byte of
/// the frame can take a hundred bytes once it is decoded. Valid requests need a few thousand
/// elements.
const MAX_REQUEST_ELEMENTS: usize = 1 << 18;
/// Maximum number of array elements and tagged fields in a response. It is higher than for
/// requests, because the response may come from another Kafka cluster of any size.
const MAX_RESPONSE_ELEMENTS: usize = 1 << 20;
/// Size of the fields at the start of every request: API key, version and correlation id.
const REQUEST_PREFIX: usize = 8;
/// Size of the correlation id at the start of every response.
const RESPONSE_PREFIX: usize = 4;
/// Minimum size of a tagged field: its tag and its size.
const MIN_TAGGED: usize = 2;
/// A 32-bit length takes at most five groups of seven bits.
const MAX_VARINT: usize = 5;

/// Validates a Kafka request frame (without its length field) against the schema of the API `key` in `version`, which
/// must be supported. Returns the number of trailing bytes after the last field. Fails if the frame is malformed, or
/// has more than [`MAX_REQUEST_ELEMENTS`] array elements and tagged fields.
pub(super) fn check_request(key: ApiKey, version: i16, frame: &[u8]) -> Result<usize, FrameError> {
    let mut walker = FrameChecker::new(version, frame, MAX_REQUEST_ELEMENTS);
    walker.skip(REQUEST_PREFIX)?;
    walker.client_id()?;
    walker.flexible = is_flexible(key, version);
    if walker.flexible {
        walker.tags(&[])?;
    }
    walker.fields(schema_of(key).request)?;
    Ok(walker.left())
}

/// Validates a Kafka response frame (without its length field) against the schema of the API `key` in `version`, which
/// must be supported. Fails if the frame is malformed, has trailing bytes, or has more than [`MAX_RESPONSE_ELEMENTS`]
/// array elements and tagged fields.
pub(super) fn check_response(key: ApiKey, version: i16, frame: &[u8]) -> Result<(), FrameError> {
    let mut walker = FrameChecker::new(version, frame, MAX_RESPONSE_ELEMENTS);
    walker.skip(RESPONSE_PREFIX)?;
    if key.response_header_version(version) >= 1 {
        walker.tags(&[])?;
    }
    walker.flexible = is_flexible(key, version);
    walker.fields(schema_of(key).response)?;
    walker.end()
}

/// Whether the messages of this version have varint counts (the length plus one, 0 for null), and
/// tagged fields after each structure (KIP-482). Their requests have header version 2.
fn is_flexible(key: ApiKey, version: i16) -> bool {
    key.request_header_version(version) >= 2
}

#[derive(Debug)]
struct FrameChecker<'a> {
    frame: &'a [u8],
    at: usize,
    /// The end of the frame, or of the tagged field that is being read.
    end: usize,
    version: i16,
    flexible: bool,
    /// How many array elements and tagged fields the rest of the frame may have. A frame with more
    /// is rejected.
    elements_left: usize,
    /// The last field that the check began to read. Errors name it.
    field: &'static str,
}

impl<'a> FrameChecker<'a> {
    fn new(version: i16, frame: &'a [u8], max_elements: usize) -> Self {
        Self {
            frame,
            at: 0,
            end: frame.len(),
            version,
            flexible: false,
            elements_left: max_elements,
            field: "header",
        }
    }

    /// Consumes the client id of a request header. Its length has 16 bits in every version.
    fn client_id(&mut self) -> Result<(), FrameError> {
        self.field = "client_id";
        self.value(WireType::String).map(drop)
    }

    /// Consumes one structure.
    fn fields(&mut self, fields: &[Field]) -> Result<(), FrameError> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_inline(version)) {
            self.field(field)?;
        }
        if self.flexible {
            self.tags(fields)?;
        }
        Ok(())
    }

    /// Consumes the tagged fields of a structure; checks those that are in `fields`.
    fn tags(&mut self, fields: &[Field]) -> Result<(), FrameError> {
        let count = self.varint()? as usize;
        self.admit(count, MIN_TAGGED)?;
        for _ in 0..count {
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            let mut fields = fields.iter();
            match fields.find(|field| field.is_tagged(tag, self.version)) {
                Some(field) => self.tagged(field, size)?,
                None => self.skip(size)?,
            }
        }
        Ok(())
    }

    /// Consumes a tagged field, which must fill its size exactly.
    fn tagged(&mut self, field: &Field, size: usize) -> Result<(), FrameError> {
        if size > self.left() {
            return Err(self.refuse("the frame ends within this field"));
        }
        let outer = std::mem::replace(&mut self.end, self.at + size);
        self.field(field)?;
        self.end()?;
        self.end = outer;
        Ok(())
    }

    fn field(&mut self, field: &Field) -> Result<(), FrameError> {
        self.field = field.name;
        if self.value(field.kind)? || field.nullable {
            Ok(())
        } else {
            Err(self.refuse("null is not allowed"))
        }
    }

    /// Consumes a value. Returns false if it is null.
    fn value(&mut self, kind: WireType) -> Result<bool, FrameError> {
        match kind {
            WireType::Fixed(width) => self.skip(width)?,
            WireType::Struct(fields) => self.fields(fields)?,
            WireType::NullableStruct(fields) => match self.take()? {
                [1] => self.fields(fields)?,
                [0xff] => return Ok(false),
                _ => return Err(self.refuse("neither null nor a structure")),
            },
            WireType::String | WireType::Bytes | WireType::Array(_) => {
                let Some(length) = self.length(kind)? else {
                    return Ok(false);
                };
                match kind {
                    WireType::Array(element) => self.elements(*element, length)?,
                    _ => self.skip(length)?,
                }
            }
        }
        Ok(true)
    }

    fn elements(&mut self, kind: WireType, count: usize) -> Result<(), FrameError> {
        self.admit(count, self.min_len(kind))?;
        if let WireType::Fixed(width) = kind {
            return self.skip(count * width);
        }
        for _ in 0..count {
            if !self.value(kind)? {
                return Err(self.refuse("null is not allowed"));
            }
        }
        Ok(())
    }

    /// Minimum size of a value in bytes.
    fn min_len(&self, kind: WireType) -> usize {
        match kind {
            WireType::Fixed(width) => width,
            WireType::Struct(fields) => {
                fields
                    .iter()
                    .filter(|field| field.is_inline(self.version))
                    .map(|field| self.min_len(field.kind))
                    .sum::<usize>()
                    + usize::from(self.flexible)
            }
            WireType::NullableStruct(_) => 1,
            _ if self.flexible => 1,
            WireType::String => 2,
            WireType::Bytes | WireType::Array(_) => 4,
        }
    }

    /// Accepts a count only if the remaining bytes can hold that many elements. This is the main
    /// rule of this module.
    fn admit(&mut self, count: usize, min_len: usize) -> Result<(), FrameError> {
        assert!(min_len > 0, "every element takes a byte");
        if count > self.left() / min_len {
            return Err(self.refuse("a count larger than the frame can hold"));
        }
        if count > self.elements_left {
            return Err(self.refuse("more elements than allowed in a frame"));
        }
        self.elements_left -= count;
        Ok(())
    }

    /// Reads a length or a count; `None` for null.
    fn length(&mut self, kind: WireType) -> Result<Option<usize>, FrameError> {
        let length = match kind {
            _ if self.flexible => i64::from(self.varint()?) - 1,
            WireType::String => i64::from(i16::from_be_bytes(self.take()?)),
            _ => i64::from(i32::from_be_bytes(self.take()?)),
        };
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(self.refuse("a negative length")),
        }
    }

    fn varint(&mut self) -> Result<u32, FrameError> {
        let mut value = 0;
        for group in 0..MAX_VARINT {
            let [byte] = self.take()?;
            value |= u64::from(byte & 0x7f) << (7 * group);
            if byte < 0x80 {
                return u32::try_from(value)
                    .map_err(|_| self.refuse("a varint with more than 32 bits"));
            }
        }
        Err(self.refuse("a varint with more than 32 bits"))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let Some(bytes) = self.frame[self.at..self.end].first_chunk() else {
            return Err(self.refuse("the frame ends within this field"));
        };
        self.at += N;
        Ok(*bytes)
    }

    fn skip(&mut self, length: usize) -> Result<(), FrameError> {
        if length > self.left() {
            return Err(self.refuse("the frame ends within this field"));
        }
        self.at += length;
        Ok(())
    }

    /// The number of bytes that have not been consumed.
    fn left(&self) -> usize {
        self.end - self.at
    }

    /// Checks that the frame, or the tagged field, ends here.
    fn end(&self) -> Result<(), FrameError> {
        if self.left() == 0 {
            Ok(())
        } else {
            Err(self.refuse("bytes after the last field"))
        }
    }

    fn refuse(&self, what: &'static str) -> FrameError {
        FrameError::Malformed {
            field: self.field,
            at: self.at,
            what,
        }
    }
}
