//! Reads NDJSON line by line, for `import` and `batch`.

use std::io::{self, BufRead, BufReader, Read};

use starling_api::text::{self, Utf8Reader};

use super::{TEXT_BYTES_MAX, standard_json};

/// A longer line gets its whole buffer at once. Growing it to the limit would take several times as much memory.
const SHORT_LINE_BYTES: usize = 1024 * 1024;

/// The lines that are not blank, as standard JSON, each with its number. A bad line does not stop the rest; a source
/// that fails does.
pub(crate) struct Lines {
    /// None after a failure has been reported.
    source: Option<io::Result<Box<dyn BufRead>>>,
    number: usize,
}

impl Lines {
    /// Blocks until the first bytes arrive.
    pub(crate) fn new(source: impl Read + 'static) -> Self {
        let source =
            Utf8Reader::new(source).map(|source| Box::new(BufReader::new(source)) as Box<dyn BufRead>);
        Self { source: Some(source), number: 0 }
    }

    fn read(&mut self) -> io::Result<Option<Result<String, String>>> {
        let Some(mut source) = self.source.take().transpose()? else { return Ok(None) };
        let mut bytes = Vec::new();
        if source.by_ref().take(SHORT_LINE_BYTES as u64).read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        if bytes.len() == SHORT_LINE_BYTES && !bytes.ends_with(b"\n") {
            let rest = TEXT_BYTES_MAX - SHORT_LINE_BYTES;
            bytes.reserve_exact(rest);
            source.by_ref().take(rest as u64).read_until(b'\n', &mut bytes)?;
        }
        let line = if bytes.len() < TEXT_BYTES_MAX || bytes.ends_with(b"\n") {
            text::decode(bytes).map(standard_json).map_err(|error| error.to_string())
        } else {
            let why = format!("too large: the line is longer than {} MiB", TEXT_BYTES_MAX >> 20);
            // Stop after twice the limit, because the line may never end.
            if source.by_ref().take(TEXT_BYTES_MAX as u64).skip_until(b'\n')? == TEXT_BYTES_MAX {
                return Err(io::Error::other(format!("{why}; the rest was not read")));
            }
            Err(why)
        };
        self.source = Some(Ok(source));
        Ok(Some(line))
    }
}

impl Iterator for Lines {
    type Item = (usize, Result<String, String>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.number += 1;
            match self.read().unwrap_or_else(|error| Some(Err(error.to_string())))? {
                Ok(line) if line.trim().is_empty() => {}
                line => return Some((self.number, line)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_bounded_and_the_one_after_a_long_one_is_read() {
        let text = format!("a\n{}\nb", "x".repeat(TEXT_BYTES_MAX + 1));
        let lines: Vec<_> = Lines::new(io::Cursor::new(text)).collect();
        let too_long = Err("too large: the line is longer than 64 MiB".to_owned());
        assert_eq!(lines, [(1, Ok("a\n".to_owned())), (2, too_long), (3, Ok("b".to_owned()))]);
    }
}
