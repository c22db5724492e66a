//! Counts the values of a JSON text without building them. Parsed, they can take eighty times the memory of the text.

/// Counts all values but nulls and the contents of special forms. Writing each of them takes at least one operation.
#[must_use]
pub fn count_values(text: &str) -> usize {
    let mut bytes = text.bytes().peekable();
    let mut count = 0_usize;
    let mut expects_value = true;
    let mut may_be_form = false;
    while let Some(byte) = bytes.next() {
        if byte.is_ascii_whitespace() {
            continue;
        }
        count += usize::from(expects_value && !matches!(byte, b'n' | b']' | b'}'));
        expects_value = matches!(byte, b'[' | b'{' | b',') || (byte == b':' && !may_be_form);
        if byte == b':' {
            // The string before it was a key.
            count = count.saturating_sub(1);
        } else if byte == b'"' {
            may_be_form = bytes.peek() == Some(&b'$') || bytes.clone().take(6).eq(*br"\u0024");
            while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
                bytes.next_if(|_| byte == b'\\');
            }
        }
    }
    count
}

#[test]
fn keys_nulls_and_the_contents_of_strings_and_forms_do_not_count() {
    let rows = [
        ("{ }", 1),
        (r#"{"a": [10, true, null, [], -1.5e3], "b\",": "[1, 2]\\"}"#, 7),
        (r#"[{"$counter": 3}, {"\u0024text": "a:b"}]"#, 3),
        (r#"::["unfinished"#, 2),
    ];
    for (text, count) in rows {
        assert_eq!(count_values(text), count, "{text}");
    }
}
