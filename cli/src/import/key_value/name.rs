//! Turns a key of etcd or Consul into a document name.

use std::fmt::Write as _;

/// The key without its outer slashes, and with `%XX` for each byte that a name cannot have there.
pub(super) fn of(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() {
                escape(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut text);
            } else {
                text.push(character);
            }
        }
        escape(chunk.invalid(), &mut text);
    }
    let inner = text.trim_matches('/');
    if inner.is_empty() {
        return text.replace('/', "%2F");
    }
    let mut name = String::new();
    for segment in inner.split('/') {
        match segment {
            "" => name.push_str("%2F"),
            "." | ".." => name.extend([&segment.replace('.', "%2E"), "/"]),
            _ => name.extend([segment, "/"]),
        }
    }
    name.pop();
    name
}

fn escape(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "%{byte:02X}");
    }
}
