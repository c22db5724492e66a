//! Maps document names to file paths.

/// Maximum length of a path component. File systems allow 255 bytes.
const COMPONENT_BYTES_MAX: usize = 200;

/// Maps a document name to path components. Distinct names map to distinct paths.
pub(crate) fn components(document: &str, extension: &str) -> Vec<String> {
    let segments: Vec<&str> = document.split('/').collect();
    let mut components = Vec::new();
    for (place, segment) in segments.iter().enumerate() {
        let is_file = place + 1 == segments.len();
        let mut escaped = escape(segment);
        let suffix = format!(".{extension}");
        // A directory name must not collide with another document's file name.
        if !is_file && let Some(stem) = escaped.strip_suffix(&suffix) {
            escaped = format!("{stem}%2E{extension}");
        }
        let mut pieces = pieces(&escaped);
        if is_file && let Some(last) = pieces.last_mut() {
            last.push_str(&suffix);
        }
        components.append(&mut pieces);
    }
    components
}

/// Encodes everything but letters, digits and some punctuation as `%XX`. A leading dot or hyphen is encoded too,
/// because such names are hidden, special or parsed as flags.
fn escape(segment: &str) -> String {
    let mut escaped = String::new();
    for (place, letter) in segment.char_indices() {
        let plain = letter.is_alphanumeric()
            || matches!(letter, '_' | '+' | '=' | '@' | ',')
            || (place > 0 && matches!(letter, '.' | '-'));
        if plain {
            escaped.push(letter);
        } else {
            let mut bytes = [0; 4];
            for byte in letter.encode_utf8(&mut bytes).bytes() {
                escaped.push_str(&format!("%{byte:02X}"));
            }
        }
    }
    escaped
}

/// Splits a long name into nested components. All but the last end in `%`, which no escaped name does.
fn pieces(escaped: &str) -> Vec<String> {
    let mut pieces = vec![String::new()];
    for letter in escaped.chars() {
        let full = pieces.last().is_some_and(|piece| piece.len() + letter.len_utf8() > COMPONENT_BYTES_MAX);
        if full {
            if let Some(piece) = pieces.last_mut() {
                piece.push('%');
            }
            pieces.push(String::new());
        }
        if let Some(piece) = pieces.last_mut() {
            match letter {
                '.' if full => piece.push_str("%2E"),
                '-' if full => piece.push_str("%2D"),
                _ => piece.push(letter),
            }
        }
    }
    pieces
}
