//! Cuts TOML by top-level key without parsing it, so that each key's value can be parsed alone.
//!
//! A section is a table with its header, or a key and its value above the first table. The sections of one key, in
//! their order, are a TOML document. Every byte is in a section, so the parser still sees every syntax error.

use std::borrow::Cow;
use std::ops::Range;

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// Most sections in a file. Each takes 40 bytes, and adjacent ones of the same key count once.
pub(super) const SECTIONS_MAX: usize = 2_000_000;

pub(super) struct Section<'a> {
    pub(super) key: Cow<'a, str>,
    pub(super) bytes: Range<usize>,
}

/// The sections, sorted by key and then by position, or `None` if there are too many.
pub(super) fn by_key(text: &str) -> Option<Vec<Section<'_>>> {
    let mut sections = vec![Section { key: "".into(), bytes: 0..text.len() }];
    for (start, key) in starts(text) {
        let last = sections.last_mut()?;
        if last.key != key {
            last.bytes.end = start;
            sections.push(Section { key, bytes: start..text.len() });
        }
        if sections.len() > SECTIONS_MAX {
            return None;
        }
    }
    sections.sort_unstable_by(|one, other| (&one.key, one.bytes.start).cmp(&(&other.key, other.bytes.start)));
    Some(sections)
}

/// The offset and top-level key of each section.
fn starts(text: &str) -> impl Iterator<Item = (usize, Cow<'_, str>)> {
    // `line` is the start of the current line, until its first key.
    let mut line = Some(0);
    let mut depth = 0_usize;
    let mut is_header = false;
    let mut has_tables = false;
    Source::new(text).lex().filter_map(move |token| {
        let span = token.span();
        match token.kind() {
            TokenKind::Newline if depth == 0 => {
                line = Some(span.end());
                is_header = false;
            }
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                depth += 1;
                is_header = line.is_some();
                has_tables |= is_header;
            }
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => depth = depth.saturating_sub(1),
            TokenKind::Atom | TokenKind::BasicString | TokenKind::LiteralString => {
                let start = line.take().filter(|_| is_header || !has_tables)?;
                // A bad key is reported when its section is parsed.
                let mut key = Cow::Borrowed("");
                Source::new(text).get(token)?.decode_key(&mut key, &mut ());
                return Some((start, key));
            }
            _ => {}
        }
        None
    })
}
