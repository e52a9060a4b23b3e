//! Reads lines of limited length from a pipe, so that a child process cannot exhaust our memory.

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// Longest line, in bytes. The rest of a longer line is discarded.
pub(crate) const MAX_LINE: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Lines<R> {
    source: BufReader<R>,
    line: Vec<u8>,
    max_line: usize,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    pub(crate) fn new(source: R) -> Self {
        Self::with_limit(source, MAX_LINE)
    }

    /// `max_line` is in bytes.
    pub(crate) fn with_limit(source: R, max_line: usize) -> Self {
        Self {
            max_line,
            source: BufReader::new(source),
            line: Vec::new(),
        }
    }

    /// The next line without its line end, cut at the limit; `None` at the end of the source.
    ///
    /// Cancel safe: a partly read line is kept for the next call. Fails if the source cannot be read.
    pub(crate) async fn next(&mut self) -> std::io::Result<Option<String>> {
        loop {
            let chunk = self.source.fill_buf().await?;
            if chunk.is_empty() {
                return Ok((!self.line.is_empty()).then(|| self.take()));
            }
            let end = chunk.iter().position(|byte| *byte == b'\n');
            let taken = &chunk[..end.unwrap_or(chunk.len())];
            let room = self.max_line.saturating_sub(self.line.len());
            self.line.extend_from_slice(&taken[..taken.len().min(room)]);
            let used = taken.len() + usize::from(end.is_some());
            self.source.consume(used);
            if end.is_some() {
                return Ok(Some(self.take()));
            }
        }
    }

    fn take(&mut self) -> String {
        let line = String::from_utf8_lossy(&self.line).into_owned();
        self.line.clear();
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_overlong_line_of_process_output_is_truncated_without_affecting_the_next_line() {
        let text = format!("one\n{}\nthree", "x".repeat(3 * MAX_LINE));
        let mut lines = Lines::new(text.as_bytes());
        assert_eq!(lines.next().await.unwrap().unwrap(), "one");
        assert_eq!(lines.next().await.unwrap().unwrap().len(), MAX_LINE);
        assert_eq!(lines.next().await.unwrap().unwrap(), "three");
        assert_eq!(lines.next().await.unwrap(), None);
    }
}
