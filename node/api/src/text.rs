//! The decoder for text that users supply: data files, configuration, scenarios and tickets.
//!
//! It accepts UTF-8 and UTF-16 of either byte order, with or without a byte order mark (BOM). It does not guess
//! legacy code pages, because a wrong guess would silently change the text.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

/// A byte that UTF-8 never contains. It replaces invalid UTF-16, so that [`decode`] reports the right line.
const INVALID: u8 = 0xc0;

/// Largest PEM file. A bundle of all public CAs has about 250 KiB.
const PEM_BYTES_MAX: u64 = 16 << 20;

/// Largest token file. The compatibility guarantees do not cover this constant.
#[doc(hidden)]
pub const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// An error from decoding bytes as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
#[non_exhaustive]
pub struct TextError {
    /// The line of the first invalid byte, counted from 1.
    pub line: usize,
    cause: &'static str,
}

/// Decodes a whole text. The result has no BOM, and CRLF becomes LF.
///
/// ```
/// assert_eq!(starling_api::text::decode(b"\xff\xfea\0\r\0\n\0".to_vec()).unwrap(), "a\n");
/// ```
///
/// # Errors
/// [`TextError`] if the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: Vec<u8>) -> Result<String, TextError> {
    decode_with(bytes, true)
}

/// Like [`decode`], but keeps CRLF. The compatibility guarantees do not cover this function.
#[doc(hidden)]
pub fn decode_keeping_line_ends(bytes: Vec<u8>) -> Result<String, TextError> {
    decode_with(bytes, false)
}

/// Reads and decodes a small file, and keeps CRLF. The compatibility guarantees do not cover this function.
#[doc(hidden)]
pub fn read_file(path: &std::path::Path, bytes_max: u64) -> io::Result<String> {
    decode_keeping_line_ends(read_bounded(path, bytes_max)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn read_bounded(path: &std::path::Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {} KiB", bytes_max >> 10),
        ));
    }
    Ok(bytes)
}

fn decode_with(mut bytes: Vec<u8>, joins_crlf: bool) -> Result<String, TextError> {
    if let Some(cause) = unsupported(&bytes) {
        return Err(TextError { line: 1, cause });
    }
    if utf16_order(&bytes).is_some() {
        let mut utf8 = Vec::with_capacity(bytes.len() / 2);
        Utf8Reader::new(bytes.as_slice())
            .and_then(|mut reader| reader.read_to_end(&mut utf8))
            .expect("memory can be read, and the encoding is supported");
        bytes = utf8;
    }
    // In place, because the text may be large.
    if joins_crlf && bytes.contains(&b'\r') {
        bytes.dedup_by(|byte, previous| {
            let is_crlf = (*previous, *byte) == (b'\r', b'\n');
            if is_crlf {
                *previous = b'\n';
            }
            is_crlf
        });
    }
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        TextError {
            line: valid.split(|byte| *byte == b'\n').count(),
            cause: "the text is not UTF-8 or UTF-16; save it as UTF-8, or convert it with a command such as \
                    `iconv -f WINDOWS-1252 -t UTF-8`",
        }
    })?;
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    Ok(text)
}

/// Reads a PEM file. Undoes UTF-16, and removes every BOM, because a chain is often several files joined together.
/// Other bytes stay as they are: PEM allows any text between its sections.
///
/// # Errors
/// If the file cannot be read.
pub fn read_pem(path: &std::path::Path) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(path, PEM_BYTES_MAX)?;
    Ok(decode(bytes.clone()).map_or(bytes, |text| text.replace('\u{feff}', "").into_bytes()))
}

/// Recognises common files that are mistaken for readable text.
fn unsupported(start: &[u8]) -> Option<&'static str> {
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("the text is UTF-32; save it as UTF-8"),
        [0x1f, 0x8b, ..] => Some("the input is compressed with gzip; decompress it first"),
        [b'P', b'K', 3, 4, ..] => {
            Some("the input is a ZIP archive or a workbook; unpack it, or save it as CSV")
        }
        _ => None,
    }
}

/// Turns two bytes into a UTF-16 code unit.
type ByteOrder = fn([u8; 2]) -> u16;

/// Detects UTF-16 by its BOM, or by the zero byte of a first character that is ASCII.
fn utf16_order(start: &[u8]) -> Option<ByteOrder> {
    match start {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Converts a UTF-16 stream to UTF-8 and passes any other through, so that it can be split into lines.
///
/// Pass each line to [`decode`], which validates it and removes the BOM.
#[derive(Debug)]
pub struct Utf8Reader<R> {
    source: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    order: Option<ByteOrder>,
    /// The start of a character whose remaining bytes have not arrived.
    partial: Vec<u8>,
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> Utf8Reader<R> {
    /// Reads four bytes to detect the encoding.
    ///
    /// # Errors
    /// If the source fails, or is UTF-32 or an archive.
    pub fn new(mut source: R) -> io::Result<Self> {
        let mut start = Vec::new();
        source.by_ref().take(4).read_to_end(&mut start)?;
        if let Some(cause) = unsupported(&start) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        let order = utf16_order(&start);
        let source = BufReader::new(Cursor::new(start).chain(source));
        Ok(Self { source, order, partial: Vec::new(), converted: Cursor::default() })
    }

    /// Converts the bytes that have arrived. The result is empty only at the end of the source.
    fn convert(&mut self, order: ByteOrder) -> io::Result<Vec<u8>> {
        let mut utf8 = Vec::new();
        while utf8.is_empty() {
            let arrived = self.source.fill_buf()?;
            let length = arrived.len();
            if length == 0 {
                return Ok(self.partial.drain(..).map(|_| INVALID).collect());
            }
            self.partial.extend_from_slice(arrived);
            self.source.consume(length);
            let mut units: Vec<u16> = self.partial.as_chunks().0.iter().copied().map(order).collect();
            // A high surrogate waits for its other half.
            units.pop_if(|last| (0xd800..0xdc00).contains(last));
            self.partial.drain(..2 * units.len());
            for character in char::decode_utf16(units) {
                match character {
                    Ok(character) => utf8.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
                    Err(_) => utf8.push(INVALID),
                }
            }
        }
        Ok(utf8)
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(order) = self.order else { return self.source.read(buffer) };
        if self.converted.fill_buf()?.is_empty() {
            self.converted = Cursor::new(self.convert(order)?);
        }
        self.converted.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text_wherever_the_stream_is_cut() {
        for text in ["a😀\r\ngrüße😀\n", "\u{feff}a😀\r\ngrüße😀\n"] {
            let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
            for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                for cut in 0..bytes.len() {
                    let reader = Utf8Reader::new(bytes[..cut].chain(&bytes[cut..])).unwrap();
                    assert_eq!(io::read_to_string(reader).unwrap(), text);
                }
                assert_eq!(decode(bytes).unwrap(), "a😀\ngrüße😀\n");
            }
        }
    }

    #[test]
    fn a_refusal_names_the_cause_and_the_line() {
        for (bytes, line, cause) in [
            (&b"a\ncaf\xe9"[..], 2, "WINDOWS-1252"),
            (b"\xff\xfe\n\0a", 2, "UTF-16"),
            (b"\xff\xfe\0\xd8a\0", 1, "UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", 1, "UTF-32"),
            (b"\x1f\x8b\x08", 1, "gzip"),
            (b"PK\x03\x04", 1, "workbook"),
        ] {
            let error = decode(bytes.to_vec()).unwrap_err();
            assert!(error.line == line && error.to_string().contains(cause), "{error:?}");
        }
    }
}
