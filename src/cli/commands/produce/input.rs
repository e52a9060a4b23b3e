//! The input of `produce`: the lines of stdin, or generated records.

use std::io::{BufRead, Read};

use tokio::sync::mpsc;

/// Maximum length of a line. No topic takes a larger record.
pub(super) const MAX_LINE: u64 = chronik_model::defaults::MAX_BATCH_BYTES as u64;
const READ_AHEAD: usize = 256;

pub(super) enum Source {
    Lines(mpsc::Receiver<std::io::Result<Line>>),
    Count { left: u64, size: usize },
}

impl Source {
    /// Creates a source that generates `count` records of `record_size` bytes each. If `count` is `None`, the source
    /// reads lines from stdin instead.
    pub(super) fn new(count: Option<u64>, record_size: usize) -> Self {
        match count {
            Some(left) => Self::Count {
                left,
                size: record_size,
            },
            None => Self::Lines(stdin_lines()),
        }
    }

    /// Returns the next line to produce, or `None` at the end of the input. Fails if stdin cannot be read.
    ///
    /// `number` is used only if this source generates its lines instead of reading stdin. The line is then that number,
    /// cut or padded with dots to the configured record size.
    pub(super) async fn next(&mut self, number: u64) -> std::io::Result<Option<Line>> {
        match self {
            Self::Lines(lines) => lines.recv().await.transpose(),
            Self::Count { left: 0, .. } => Ok(None),
            Self::Count { left, size } => {
                *left -= 1;
                let mut line = number.to_string().into_bytes();
                line.resize(*size, b'.');
                Ok(Some(Line::Whole(line)))
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    Whole(Vec<u8>),
    /// Length of a line that is longer than [`MAX_LINE`]. Its content was skipped.
    TooLong(u64),
}

/// Reads stdin on a detached thread. A read from a terminal cannot be cancelled, and the async
/// runtime would wait for it at shutdown.
fn stdin_lines() -> mpsc::Receiver<std::io::Result<Line>> {
    let (lines, receiver) = mpsc::channel(READ_AHEAD);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        while let Some(line) = read_line(&mut stdin).transpose() {
            let failed = line.is_err();
            if lines.blocking_send(line).is_err() || failed {
                break;
            }
        }
    });
    receiver
}

/// A line without its line ending; `None` at the end of the input.
fn read_line(input: &mut impl BufRead) -> std::io::Result<Option<Line>> {
    let mut line = Vec::new();
    input
        .by_ref()
        .take(MAX_LINE + 2)
        .read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Ok(None);
    }
    let ended = line.last() == Some(&b'\n');
    if ended {
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
    }
    let length = line.len() as u64;
    if length > MAX_LINE {
        let rest = if ended { 0 } else { pass_over(input)? };
        return Ok(Some(Line::TooLong(length + rest)));
    }
    Ok(Some(Line::Whole(line)))
}

/// Skips the rest of a line and returns its length.
fn pass_over(input: &mut impl BufRead) -> std::io::Result<u64> {
    let mut passed = 0;
    loop {
        let part = input.fill_buf()?;
        let end = part.iter().position(|byte| *byte == b'\n');
        let length = end.unwrap_or(part.len());
        passed += length as u64;
        let last = end.is_some() || part.is_empty();
        input.consume(length + usize::from(end.is_some()));
        if last {
            return Ok(passed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_strips_lf_and_crlf_and_keeps_empty_lines() {
        let mut input = &b"a\r\n\nb"[..];
        for line in ["a", "", "b"] {
            let read = read_line(&mut input).unwrap();
            assert_eq!(read, Some(Line::Whole(line.into())));
        }
        assert!(read_line(&mut input).unwrap().is_none());
    }

    #[test]
    fn an_oversized_line_is_skipped_and_its_length_reported() {
        let mut input = vec![b'x'; MAX_LINE as usize + 500];
        input.extend(b"\nnext\n");
        let mut input = &input[..];
        let long = read_line(&mut input).unwrap();
        assert_eq!(long, Some(Line::TooLong(MAX_LINE + 500)));
        let next = read_line(&mut input).unwrap();
        assert_eq!(next, Some(Line::Whole(b"next".into())));
    }
}
