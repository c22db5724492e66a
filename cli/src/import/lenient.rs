//! Accepts the comments and trailing commas of hand-written JSON.

/// Replaces comments and trailing commas with spaces, so that errors keep their line and column. Anything else that
/// is wrong is left for the parser to report.
pub(crate) fn standard_json(text: String) -> String {
    let mut bytes = text.into_bytes();
    let mut at = 0;
    let mut previous = b',';
    let mut comma = None;
    while let Some(&byte) = bytes.get(at) {
        if byte == b'/' {
            let Some(length) = comment_length(&bytes[at..]) else { break };
            bytes[at..at + length].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
            at += length;
            continue;
        }
        if !byte.is_ascii_whitespace() {
            if let (b']' | b'}', Some(comma)) = (byte, comma) {
                bytes[comma] = b' ';
            }
            comma = (byte == b',' && !matches!(previous, b',' | b'[' | b'{')).then_some(at);
            previous = byte;
        }
        at += if byte == b'"' { string_length(&bytes[at..]) } else { 1 };
    }
    String::from_utf8(bytes).expect("only whole characters were replaced")
}

fn comment_length(text: &[u8]) -> Option<usize> {
    match text.get(1)? {
        b'/' => Some(text.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(text.len())),
        b'*' => text[2..].windows(2).position(|pair| pair == b"*/").map(|end| end + 4),
        _ => None,
    }
}

/// The length of the JSON string that `text` starts with, quotes included.
pub(super) fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() {
        match text[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::standard_json;

    #[test]
    fn only_comments_and_trailing_commas_are_removed() {
        assert_eq!(standard_json("[1, // \"é\n2, /*]\n*/]".to_owned()), "[1,       \n2     \n  ]");
        for kept in [r#"{"a":"http://x/*y*/,}\",]"}"#, "[,]", "[1,,]", "{} /*/", "\"\\", "1/2"] {
            assert_eq!(standard_json(kept.to_owned()), kept);
        }
    }
}
