//! The fields of the index, and how text is split into words.
//!
//! The index stores no records: a hit is an offset, and the record is read from the log. A value
//! that is plain text becomes the object `{"message": TEXT}`.
//!
//! | field | content |
//! |---|---|
//! | `doc` | the JSON object of the value: words, and columns of whole values |
//! | `all` | the words of all text in the value, key and headers, and integers of the value |
//! | `key`, `headers` | whole values, not split into words |
//! | `long` | the paths of texts that are too long for a column, for `exists` queries |
//! | `partition`, `offset`, `timestamp` | columns |
//! | `moment` | a column: the document's own `@timestamp`, or else `timestamp` |

use std::sync::LazyLock;

use tantivy::schema::{
    DateOptions, DateTimePrecision, FAST, Field, IndexRecordOption, JsonObjectOptions, Schema,
    TextFieldIndexing, TextOptions,
};
use tantivy::tokenizer::{
    LowerCaser, RemoveLongFilter, SimpleTokenizer, TextAnalyzer, TokenizerManager,
};

use super::keyword::KeywordTokenizer;

/// The format version of index splits. Splits of another version are built again. Increase the
/// version with every change here or in [`super::indexed_record`].
pub const FORMAT: u32 = 3;
/// The tokenizer that splits text at every character that is not a letter or a digit, and converts
/// the words to lower case.
pub const WORDS: &str = "words";
/// The tokenizer that treats a text as one word.
pub const WHOLE: &str = "whole";
/// Maximum bytes of a word. Longer words are not indexed.
const LONGEST_WORD: usize = 255;

pub struct Fields {
    pub schema: Schema,
    pub doc: Field,
    pub all: Field,
    pub key: Field,
    pub headers: Field,
    pub long: Field,
    pub partition: Field,
    pub offset: Field,
    pub timestamp: Field,
    pub moment: Field,
}

pub static FIELDS: LazyLock<Fields> = LazyLock::new(|| {
    let mut schema = Schema::builder();
    let time = DateOptions::default()
        .set_fast()
        .set_precision(DateTimePrecision::Milliseconds);
    let doc = schema.add_json_field("doc", json(words()));
    let all = schema.add_text_field("all", TextOptions::default().set_indexing_options(words()));
    let key = schema.add_text_field("key", whole().set_fast(WHOLE));
    let headers = schema.add_json_field("headers", json(raw()));
    let long = schema.add_text_field("long", whole());
    let partition = schema.add_i64_field("partition", FAST);
    let offset = schema.add_i64_field("offset", FAST);
    let timestamp = schema.add_date_field("timestamp", time.clone());
    let moment = schema.add_date_field("moment", time);
    Fields {
        schema: schema.build(),
        doc,
        all,
        key,
        headers,
        long,
        partition,
        offset,
        timestamp,
        moment,
    }
});

fn words() -> TextFieldIndexing {
    TextFieldIndexing::default()
        .set_tokenizer(WORDS)
        .set_index_option(IndexRecordOption::WithFreqsAndPositions)
}

fn raw() -> TextFieldIndexing {
    TextFieldIndexing::default()
        .set_tokenizer(WHOLE)
        .set_fieldnorms(false)
        .set_index_option(IndexRecordOption::Basic)
}

fn whole() -> TextOptions {
    TextOptions::default().set_indexing_options(raw())
}

fn json(indexing: TextFieldIndexing) -> JsonObjectOptions {
    JsonObjectOptions::default()
        .set_indexing_options(indexing)
        .set_fast(WHOLE)
        .set_expand_dots_enabled()
}

/// The tokenizers that the schema uses: one splits text into words, the other keeps it whole as a keyword.
pub fn tokenizers() -> TokenizerManager {
    // `TokenizerManager::default` registers the tokenizer `default`. tantivy requires it for fields
    // without text, such as `offset`.
    let tokenizers = TokenizerManager::default();
    tokenizers.register(WORDS, word_analyzer());
    tokenizers.register(WHOLE, KeywordTokenizer::default());
    tokenizers
}

/// The analyzer for full text: splits it into lowercase words and drops those longer than `LONGEST_WORD` bytes.
pub fn word_analyzer() -> TextAnalyzer {
    TextAnalyzer::builder(SimpleTokenizer::default())
        .filter(RemoveLongFilter::limit(LONGEST_WORD + 1))
        .filter(LowerCaser)
        .build()
}
