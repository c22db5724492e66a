//! Reads NDJSON line by line, for `import` and `batch`.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use starling_api::text::{self, NOT_TEXT};

use super::{TEXT_BYTES_MAX, standard_json};

/// A longer line gets its whole buffer at once. Growing it to the limit would take several times as much memory.
const SHORT_LINE_BYTES: usize = 1024 * 1024;

/// The lines that are not blank, as standard JSON, each with its number. A bad line does not stop the rest; a source
/// that fails does.
pub(crate) struct Lines {
    /// None after a failure has been reported.
    source: Option<io::Result<Box<dyn BufRead>>>,
    /// True unless the source is UTF-8. The conversion replaces invalid bytes with U+FFFD.
    is_converted: bool,
    number: usize,
}

impl Lines {
    /// Blocks until the first bytes arrive. A byte order mark overrides `encoding`.
    pub(crate) fn new(mut source: impl Read + 'static, encoding: &'static Encoding) -> Self {
        let mut start = Vec::new();
        let read = source.by_ref().take(3).read_to_end(&mut start);
        let encoding = Encoding::for_bom(&start).map_or(encoding, |(marked, _)| marked);
        let is_converted = encoding != UTF_8;
        let source = DecodeReaderBytesBuilder::new()
            .encoding(is_converted.then_some(encoding))
            .bom_sniffing(false)
            .build(io::Cursor::new(start).chain(source));
        let source = read.map(|_| Box::new(BufReader::new(source)) as Box<dyn BufRead>);
        Self { source: Some(source), is_converted, number: 0 }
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
        // Every line of a binary file would get the same message.
        if self.number == 1 && bytes.contains(&0) {
            return Err(io::Error::other(NOT_TEXT));
        }
        let line = if bytes.len() < TEXT_BYTES_MAX || bytes.ends_with(b"\n") {
            let text =
                text::decode(bytes).ok().filter(|text| !(self.is_converted && text.contains('\u{fffd}')));
            text.map(standard_json).ok_or_else(|| NOT_TEXT.to_owned())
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
        let lines: Vec<_> = Lines::new(io::Cursor::new(text), UTF_8).collect();
        let too_long = Err("too large: the line is longer than 64 MiB".to_owned());
        assert_eq!(lines, [(1, Ok("a\n".to_owned())), (2, too_long), (3, Ok("b".to_owned()))]);
    }

    #[test]
    fn invalid_bytes_are_refused_in_every_encoding_and_never_replaced() {
        let (good, bad) = (|text: &str| Ok(text.to_owned()), || Err(NOT_TEXT.to_owned()));
        let legacy = encoding_rs::SHIFT_JIS;
        for (bytes, encoding, expected) in [
            (&b"\xef\xbf\xbd\n\xff\na"[..], UTF_8, vec![good("\u{fffd}\n"), bad(), good("a")]),
            (b"\xff\xfe\xe9\0\n\0\0\xd8\n\0a", UTF_8, vec![good("é\n"), bad(), bad()]),
            (b"\xef\xbb\xbf\xc3\xa9", legacy, vec![good("é")]),
            (b"\x82\xa0\n\x82", legacy, vec![good("あ\n"), bad()]),
            (b"a\0\n\0b\0\n\0", UTF_8, vec![bad()]),
        ] {
            assert_eq!(Vec::from_iter(Lines::new(bytes, encoding).map(|(_, line)| line)), expected);
        }
    }
}
