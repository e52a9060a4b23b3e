//! Indexes whole texts as single words, up to a maximum length.

use tantivy::tokenizer::{Token, TokenStream, Tokenizer};

/// Maximum characters of a text that is also indexed as a whole, for sorting, aggregations and
/// exact matches. Longer texts are only found by their words, as with Elasticsearch's
/// `ignore_above`. tantivy's own length filter is not used, because it counts bytes.
const LONGEST: usize = 256;

/// Whether `text` is short enough to be indexed as one keyword, for sorting, aggregations and exact matches. The limit
/// is `LONGEST` characters.
pub fn fits_keyword(text: &str) -> bool {
    text.len() <= LONGEST || text.chars().nth(LONGEST).is_none()
}

/// Returns a text as one word, or no word if the text is too long.
#[derive(Debug, Clone, Default)]
pub struct KeywordTokenizer {
    token: Token,
}

pub struct KeywordTokenStream<'a> {
    token: &'a mut Token,
    is_left: bool,
}

impl Tokenizer for KeywordTokenizer {
    type TokenStream<'a> = KeywordTokenStream<'a>;

    fn token_stream<'a>(&'a mut self, text: &'a str) -> KeywordTokenStream<'a> {
        let is_left = fits_keyword(text);
        self.token.reset();
        if is_left {
            self.token.position = 0;
            self.token.position_length = 1;
            self.token.offset_to = text.len();
            self.token.text.push_str(text);
        }
        KeywordTokenStream {
            token: &mut self.token,
            is_left,
        }
    }
}

impl TokenStream for KeywordTokenStream<'_> {
    fn advance(&mut self) -> bool {
        std::mem::take(&mut self.is_left)
    }

    fn token(&self) -> &Token {
        self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        self.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        let mut tokenizer = KeywordTokenizer::default();
        let mut words = Vec::new();
        tokenizer
            .token_stream(text)
            .process(&mut |token| words.push(token.text.clone()));
        words
    }

    #[test]
    fn the_keyword_length_limit_counts_characters_not_bytes() {
        for text in ["", "A b", &"ü".repeat(LONGEST), &"😀".repeat(LONGEST)] {
            assert_eq!(words(text), [text]);
        }
        for text in ["x".repeat(LONGEST + 1), "ü".repeat(LONGEST + 1)] {
            assert!(words(&text).is_empty() && !fits_keyword(&text));
        }
    }
}
