//! Finds prefixes that no document's name can have, such as etcd's `/app/`.

/// The limit on a document's name.
const NAME_BYTES_MAX: usize = 512;

/// A warning with the likely prefix, unless some name can start with this one.
pub(crate) fn warning(prefix: &str) -> Option<String> {
    let mut likely = String::new();
    for character in prefix.chars().filter(|character| !character.is_control()) {
        if character != '/' || !(likely.is_empty() || likely.ends_with('/')) {
            likely.push(character);
        }
    }
    let subject = if likely == prefix && likely.len() <= NAME_BYTES_MAX { "no new name" } else { "no name" };
    // Only early releases created names with a dot segment. The last segment can still continue, as in `.git`.
    let likely = String::from_iter(likely.split_inclusive('/').filter(|part| !matches!(*part, "./" | "../")));
    let advice = match likely.len() {
        length if length > NAME_BYTES_MAX => format!("a name has at most {NAME_BYTES_MAX} bytes"),
        _ if likely == prefix => return None,
        0 if prefix.starts_with('.') => "the prefix of all is empty".to_owned(),
        0 => "names have no leading slash, so the prefix of all is empty".to_owned(),
        _ => format!("try {}", starling_api::command::quote(&likely)),
    };
    Some(format!("warning: {subject} can start with {prefix:?}; {advice}"))
}

#[cfg(test)]
#[test]
fn only_an_impossible_prefix_gets_a_warning() {
    for prefix in ["", "app", "app/", "a b/é", ".", "a/.."] {
        assert_eq!(warning(prefix), None);
    }
    for (prefix, end) in [
        ("/app/", "try app/"),
        ("a//b", "try a/b"),
        ("./app/", "try app/"),
        ("./", "is empty"),
        ("a/\r", "try a/"),
        ("/", "is empty"),
        (&"a".repeat(513), "bytes"),
    ] {
        assert!(warning(prefix).is_some_and(|text| text.ends_with(end)), "{prefix}");
    }
}
