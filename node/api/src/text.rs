//! The decoder for text that users supply: data files, configuration, scenarios and tickets.
//!
//! Text is UTF-8, unless a byte order mark (BOM) says that it is UTF-16. No encoding is guessed, because a wrong guess would
//! silently change the text.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8};

/// The message of a [`TextError`]. The compatibility guarantees do not cover this constant.
#[doc(hidden)]
pub const NOT_TEXT: &str =
    "it has bytes that are not valid text; save the file as UTF-8 text, not as a workbook or archive";

/// Largest PEM file. A bundle of all public CAs has about 250 KiB.
const PEM_BYTES_MAX: u64 = 16 << 20;

/// Largest token file. The compatibility guarantees do not cover this constant.
#[doc(hidden)]
pub const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// An error from decoding bytes as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{NOT_TEXT}")]
#[non_exhaustive]
pub struct TextError {
    /// The line of the first invalid byte, counted from 1.
    pub line: usize,
}

/// Decodes a whole text. The result has no BOM, and CRLF becomes LF.
///
/// ```
/// assert_eq!(starling_api::text::decode(b"\xff\xfea\0\r\0\n\0".to_vec()).unwrap(), "a\n");
/// ```
///
/// # Errors
/// [`TextError`] for an invalid byte or a NUL.
pub fn decode(bytes: Vec<u8>) -> Result<String, TextError> {
    decode_as(bytes, UTF_8).map(with_lf)
}

/// Like [`decode`], but keeps CRLF, and reads a text without a BOM in `encoding`. The compatibility guarantees do not cover
/// this function.
#[doc(hidden)]
pub fn decode_as(bytes: Vec<u8>, encoding: &'static Encoding) -> Result<String, TextError> {
    let (text, _, is_invalid) = encoding.decode(&bytes);
    // UTF-32, and UTF-16 without a BOM, can decode without an error, but then have a NUL.
    if let Some(at) = if is_invalid { text.find(['\0', '\u{fffd}']) } else { text.find('\0') } {
        return Err(TextError { line: text[..at].split('\n').count() });
    }
    // The bytes are reused, because they may be large or secret.
    let mut text = match text {
        Cow::Owned(text) => text,
        Cow::Borrowed(_) => String::from_utf8(bytes).map_err(|_| TextError { line: 1 })?,
    };
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    Ok(text)
}

/// Replaces CRLF with LF. The compatibility guarantees do not cover this function.
#[doc(hidden)]
#[must_use]
pub fn with_lf(text: String) -> String {
    if !text.contains("\r\n") {
        return text;
    }
    // In place, because the text may be large.
    let mut bytes = text.into_bytes();
    bytes.dedup_by(|byte, previous| {
        let is_crlf = (*previous, *byte) == (b'\r', b'\n');
        if is_crlf {
            *previous = b'\n';
        }
        is_crlf
    });
    String::from_utf8(bytes).expect("only ASCII bytes were removed")
}

/// Reads and decodes a small file, and keeps CRLF. The compatibility guarantees do not cover this function.
#[doc(hidden)]
pub fn read_file(path: &std::path::Path, bytes_max: u64) -> io::Result<String> {
    decode_as(read_bounded(path, bytes_max)?, UTF_8)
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

/// Reads a PEM file. Undoes UTF-16, and removes every BOM, because a chain is often several files joined together.
/// Other bytes stay as they are: PEM allows any text between its sections.
///
/// # Errors
/// If the file cannot be read.
pub fn read_pem(path: &std::path::Path) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(path, PEM_BYTES_MAX)?;
    Ok(decode(bytes.clone()).map_or(bytes, |text| text.replace('\u{feff}', "").into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_decides_the_encoding() {
        let text = "\u{feff}a😀\r\ngrüße\u{fffd}\n";
        let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(bytes.clone()).unwrap(), "a😀\ngrüße\u{fffd}\n");
            assert_eq!(decode_as(bytes, encoding_rs::WINDOWS_1252).unwrap(), text[3..]);
        }
    }

    #[test]
    fn invalid_bytes_and_nul_are_refused_with_their_line() {
        for (bytes, line) in [
            (&b"a\ncaf\xe9"[..], 2),
            (b"\xff\xfe\n\0a", 2),
            (b"\xff\xfe\0\xd8a\0", 1),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"a\0b\0", 1),
            (b"\x1f\x8b\x08", 1),
            (b"PK\x03\x04\x14\0", 1),
        ] {
            assert_eq!(decode(bytes.to_vec()), Err(TextError { line }), "{bytes:?}");
        }
    }
}
