//! Cuts the text of a JSON list or object into its values, one at a time and without building them.
//!
//! Each value is passed on as written. The text must have valid syntax.

use std::collections::BTreeSet;
use std::iter::{from_fn, once};

use serde::de::IgnoredAny;

use super::{Lines, Origin, Part, Parts};

/// The items of a list.
pub(super) fn items(list: Part) -> Parts<'static> {
    let Some(mut scanner) = Scanner::inside(&list.text, '[') else {
        return Box::new(once(Err(list.origin.fault("expected a list"))));
    };
    Box::new(from_fn(move || scanner.part(&list).map(Ok)))
}

/// The members of an object, each named by its key.
pub(super) fn members(object: Part) -> Parts<'static> {
    let Some(mut scanner) = Scanner::inside(&object.text, '{') else {
        return Box::new(once(Err(object
            .origin
            .fault("--split needs an object; for a list, use --key-field"))));
    };
    let mut names = BTreeSet::new();
    Box::new(from_fn(move || {
        let key = scanner.value(&object.text)?;
        let part = scanner.part(&object)?;
        Some(match serde_json::from_str::<String>(key) {
            Ok(name) if names.insert(name.clone()) => Ok(Part { name: Some(name), ..part }),
            Ok(_) => Err(part.origin.fault(format!("the key {key} appears twice in one object"))),
            Err(error) => Err(part.origin.fault(format!("invalid key {key}: {error}"))),
        })
    }))
}

/// The members of an object that is too large for memory, laid out as `starling export` does: one per line.
pub(super) fn members_by_line(mut lines: Lines, origin: Origin) -> Parts<'static> {
    const LAYOUT: &str = "a file over 64 MiB needs one document per line, as `starling export` writes it; \
                          this one is cut off or laid out differently, and the rest was not read";
    let mut opening = "{";
    let mut closed = false;
    let mut failed = false;
    let objects = from_fn(move || {
        if failed {
            return None;
        }
        let (origin, line) = match lines.next() {
            None if closed => return None,
            None => (origin.clone(), None),
            Some((number, line)) => (origin.at(number), line.ok().filter(|_| !closed)),
        };
        let object = line.and_then(|line| {
            let line = line.trim().strip_prefix(std::mem::take(&mut opening))?;
            closed = line.ends_with('}');
            let object = format!("{{{}}}", line.strip_suffix([',', '}'])?);
            serde_json::from_str::<IgnoredAny>(&object).is_ok().then_some(object)
        });
        failed = object.is_none();
        Some(match object {
            Some(object) => members(Part::new(object, origin)),
            None => Box::new(once(Err(origin.fault(LAYOUT)))),
        })
    });
    Box::new(objects.flatten())
}

/// The texts inside the container that starts with `opening`: items, or keys and values in turn.
pub(super) fn inside(text: &str, opening: char) -> Option<impl Iterator<Item = &str>> {
    let mut scanner = Scanner::inside(text, opening)?;
    Some(from_fn(move || scanner.value(text)))
}

/// The text of one member of an object.
pub(super) fn member<'a>(object: &'a str, key: &str) -> Option<&'a str> {
    let mut texts = inside(object, '{')?;
    let is_key = |name| serde_json::from_str::<String>(name).is_ok_and(|name| name == key);
    from_fn(|| texts.next().zip(texts.next())).find_map(|(name, value)| is_key(name).then_some(value))
}

/// The text of the value at a JSON pointer.
pub(super) fn pointed<'a>(text: &'a str, pointer: &str) -> Option<&'a str> {
    pointer.split('/').skip(1).try_fold(text, |text, step| match inside(text, '[') {
        Some(mut items) => items.nth(step.parse().ok()?),
        None => member(text, &step.replace("~1", "/").replace("~0", "~")),
    })
}

/// A position inside a list or object.
struct Scanner {
    at: usize,
    /// Line breaks before the byte `counted`.
    breaks: usize,
    counted: usize,
}

impl Scanner {
    fn inside(text: &str, opening: char) -> Option<Self> {
        let rest = text.trim_start().strip_prefix(opening)?;
        Some(Self { at: text.len() - rest.len(), breaks: 0, counted: 0 })
    }

    /// Returns the next key or value, or `None` at the closing bracket.
    fn value<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let rest = text[self.at..].trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        self.at = text.len() - rest.len() + values.byte_offset();
        Some(&rest[..values.byte_offset()])
    }

    fn part(&mut self, whole: &Part) -> Option<Part> {
        let value = self.value(&whole.text)?;
        let start = self.at - value.len();
        self.breaks += whole.text[self.counted..start].matches('\n').count();
        self.counted = start;
        let line = whole.origin.line.map(|first| first + self.breaks);
        Some(Part::new(value.to_owned(), Origin { line, ..whole.origin.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(text: &str) -> Part {
        Part::new(text.to_owned(), Origin::of("f".as_ref()).at(1))
    }

    fn shown(parts: Parts<'_>) -> Vec<String> {
        let show = |part: Part| format!("{} {}={}", part.origin, part.name.unwrap_or_default(), part.text);
        parts.map(|part| part.map_or_else(|_| "refused".to_owned(), show)).collect()
    }

    #[test]
    fn items_keep_their_text_and_line() {
        let found = shown(items(whole("[ {\"a\": 1},\n  2.50 ,[3],\n\"x\\\"]\" ]")));
        assert_eq!(found, ["f:1 ={\"a\": 1}", "f:2 =2.50", "f:2 =[3]", "f:3 =\"x\\\"]\""]);
        assert_eq!(items(whole("[]")).count(), 0);
    }

    #[test]
    fn members_keep_nested_duplicates_for_validation() {
        let found = shown(members(whole("{\"a\\n\": {\"x\": 1, \"x\": 2},\n \"b\" : true}")));
        assert_eq!(found, ["f:1 a\n={\"x\": 1, \"x\": 2}", "f:2 b=true"]);
    }

    #[test]
    fn other_roots_are_refused() {
        assert_eq!(shown(items(whole("{}"))), ["refused"]);
        assert_eq!(shown(members(whole("[1]"))), ["refused"]);
    }

    #[test]
    fn an_export_is_read_by_line_and_a_cut_one_is_noticed() {
        let read = |text: &'static str| {
            shown(members_by_line(Lines::new(text.as_bytes(), encoding_rs::UTF_8), whole("").origin))
        };
        assert_eq!(read("{\"a\":{},\n\"b\":{}}\n"), ["f:1 a={}", "f:2 b={}"]);
        for broken in ["{\"a\":{},\n", "{\"a\":{},\n\"b\":{}", "{\"a\":{}}\n\"b\":{}}"] {
            assert_eq!(read(broken), ["f:1 a={}", "refused"], "{broken}");
        }
        assert_eq!(read("{\n\"a\":{}\n}"), ["refused"]);
    }
}
