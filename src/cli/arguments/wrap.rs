//! Wraps the text below the options of `--help`, wherever its lines were broken in the source.

/// Wraps `text` at `width` columns.
///
/// - Lines without an indent are joined into a paragraph.
/// - An indented line with a gap of two spaces is the row of a table, such as an exit code. The text after the gap is
///   wrapped, with the lines below that begin in its column.
/// - Any other indented line is an example, and is never broken.
pub(super) fn wrap(text: &str, width: usize) -> String {
    let mut paragraphs: Vec<Paragraph<'_>> = Vec::new();
    for line in text.lines() {
        match paragraphs.last_mut() {
            Some(last) if last.is_continued_by(line) => last.words.extend(line.split_whitespace()),
            _ => paragraphs.push(Paragraph::starting_with(line)),
        }
    }
    let lines = paragraphs
        .iter()
        .flat_map(|paragraph| paragraph.lines(width));
    lines.collect::<Vec<_>>().join("\n")
}

struct Paragraph<'a> {
    /// The part of the first line that is not wrapped: the first column of a row, or a whole example.
    head: &'a str,
    words: Vec<&'a str>,
}

impl<'a> Paragraph<'a> {
    fn starting_with(line: &'a str) -> Self {
        let rest = match line.trim_start().split_once("  ") {
            _ if !line.starts_with(' ') => line,
            Some((_, second_column)) => second_column.trim_start(),
            None => "",
        };
        Self {
            head: &line[..line.len() - rest.len()],
            words: rest.split_whitespace().collect(),
        }
    }

    fn is_continued_by(&self, line: &str) -> bool {
        let indent = line.len() - line.trim_start().len();
        !self.words.is_empty() && !line.is_empty() && indent == self.head.len()
    }

    fn lines(&self, width: usize) -> Vec<String> {
        let mut lines = Vec::new();
        let mut line = self.head.to_owned();
        for (position, word) in self.words.iter().enumerate() {
            if position > 0 && line.chars().count() + 1 + word.chars().count() > width {
                lines.push(std::mem::replace(&mut line, " ".repeat(self.head.len())));
            } else if position > 0 {
                line.push(' ');
            }
            line.push_str(word);
        }
        lines.push(line);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paragraphs_and_rows_are_wrapped_once_and_examples_are_not() {
        let source = "one two three four five\nsix seven\n\nCodes:\n  0  one two three four\n     five\n\
                      Example:\n  run --expect 'a -> b' -- ./c";
        let wrapped = "one two three four\nfive six seven\n\nCodes:\n  0  one two three\n     four five\n\
                       Example:\n  run --expect 'a -> b' -- ./c";
        assert_eq!(wrap(source, 20), wrapped);
    }
}
