//! Tests of the answers of filters, and of the messages for refused ones.

use serde_json::json;

use super::pattern::{Extent, Pattern, PatternError};
use super::*;

#[track_caller]
fn check(value: &Value, matching: &[&str], failing: &[&str]) {
    for (filters, expected) in [(matching, true), (failing, false)] {
        for filter in filters {
            let matches = Filter::parse_stored(filter).expect(filter).matches("d", value);
            assert_eq!(matches.ok(), Some(expected), "{filter}");
        }
    }
}

#[test]
fn paths_select_by_name_index_slice_and_filter() {
    check(
        &json!({"tags": ["a", "$,]", "c"], "stock": {"$counter": 3}, "it's \"😀\"": {"in": {"n": 1}}}),
        &[
            " @.stock <= 3 && !@.missing ",
            "@.tags[?@ == '$,]']",
            "@.tags[-1] == 'c' && @.tags[-3] == 'a' && length(@.tags[-2]) == 3",
            "value(@.tags[-1:]) == 'c' && value(@.tags[:1:-1]) == 'c' && count(@.tags[::-2]) == 2",
            "count(@.tags[-9:9]) == 3 && count(@.tags[::0]) == 0 && count(@.*) == 3",
            r#"@['it\'s "\ud83d\ude00"'].in.n == 1"#,
            "count(@..*) == 8",
            "@..[?@.n == 1]",
            "@.missing && @.missing || @.tags",
        ],
        &[
            "@.tags[-1] != 'c'",
            "@.tags[-4]",
            "@.tags[3]",
            "@.stock.*",
            "value(@.tags.*) == 'a'",
            "@..nothing",
        ],
    );
}

#[test]
fn only_numbers_and_strings_are_ordered() {
    check(
        &json!({"port": 80, "no": false, "a": [1], "b": [2], "c": [{"$counter": 1}], "id": u64::MAX, "z": null}),
        &[
            "@.port == 8e1 && @.port > 79.5 && -0 == 0",
            "@.absent <= @.missing && @.no >= false && @.z <= null && @.a >= @.c",
            "@.id > 18446744073709551614 && @.id < 18446744073709551616",
            "'a' < 'b' && @.a != @.b",
        ],
        &[
            "@.port == '80'",
            "@.no > true",
            "true > @.no",
            "@.a >= @.b",
            "@.b > @.a",
            "@.absent == null",
            "@.z < 1",
        ],
    );
}

#[test]
fn a_time_compares_as_an_instant_with_a_time_or_a_literal() {
    let time = |seconds| json!({"$time": format!("2026-01-01T00:00:{seconds}Z")});
    check(
        &json!({"start": time("00"), "end": time("00.500"), "plain": "2026-01-01T00:00:00.500Z"}),
        &[
            "@.start < @.end",
            "@.end > '2026-01-01T00:00:00Z' && '2026-01-01T00:00:00Z' < @.end",
            "@.start == '2026-01-01T01:00:00.000+01:00'",
            "@.end < '2026-01-01T00:00:00.5001Z'",
            "@.start > '2026-01-01' && @.start < '2026-01-02'",
            "match(@.start, '.*:00Z') && @.plain == @.end",
            "@.plain < '2026-01-01T00:00:00Z' && @.plain < @.start",
        ],
        &["@.end == '2026-01-01T00:00:00.5001Z'", "@.plain == '2026-01-01T00:00:00.5Z'", "@.start > 0"],
    );
}

#[test]
fn patterns_match_as_rfc_9485_says() {
    check(
        &json!({"mail": "till@shop", "sign": "&", "break": "\r", "rule": "t.*", "n": 1}),
        &[
            r"match(@.mail, '\\w{1,21}@.*')",
            "match(@.mail, '.{1,1000}')",
            "search(@.mail, 'll') && match(@.mail, @.rule)",
            r"match(@.sign, '[a&&b]') && match(@.sign, '\\&')",
        ],
        &[
            "match(@.mail, 'till|shop')",
            "match(@.mail, 't)|(x')",
            "search(@.mail, '(')",
            "match(@.break, '.')",
            "match(@.n, '1') || match('1', @.n)",
        ],
    );
}

#[test]
fn a_pattern_that_cannot_be_run_gives_no_answer() {
    let late = |filter| {
        Evaluator::until(Instant::now())
            .test(&Filter::parse_stored(filter).expect(filter).test, &json!({"a": "x"}))
    };
    assert_eq!([late("!search(@.a, 'x')"), late("@.a == 'x'")], [Err(PatternError::TooSlow), Ok(true)]);
    assert_eq!(Pattern::compile("a{1000}", Extent::Part, 1_000).err(), Some(PatternError::TooLarge));
    for (filter, value) in [
        ("!match('a', @.a)", "a".repeat(FILTER_BYTES_MAX + 1)),
        ("!search(@.a, 'a{2000}')", "a".repeat(1 << 20)),
    ] {
        let error = Filter::parse_stored(filter)
            .expect(filter)
            .matches("d", &json!({ "a": value }))
            .expect_err(filter);
        assert_eq!(error.code, Code::LimitReached);
    }
}

#[test]
fn a_bad_filter_gets_its_position_and_cause() {
    for (filter, expected) in [
        ("@.größe = 80", "9: use =="),
        ("@.a =~ 'x'", "5: use match"),
        ("@.a == 'x", "8: this string"),
        ("@.a][?@.b", "4: this bracket was not opened"),
        ("(@.a", "1: this bracket is not closed"),
        ("$.a", "1: use @"),
        ("@[*,*]", "4: lists"),
        ("@..a..b", "5: a filter can use"),
        ("(((((((@.a)))))))", "7: brackets"),
        ("@.a == 1 and @.b", "at `and @.b`"),
        ("port == 80", "paths start with @"),
        ("", "1: the expression is incomplete"),
        ("@.host-name", "3: expected a name"),
        ("@.a[*] == 1", "1: this path can select several"),
        ("!@.a == 1", "in parentheses"),
        ("length(@.a)", "1: a value is not a test"),
        ("match(@.a, 'a') == true", "1: a test is not a value"),
        ("size(@.a) == 1", "1: unknown function"),
        ("@[01]", "3: an index"),
        ("@.at > 2026-01-01", "8: `2026-01-01` is not a valid number"),
        (r"match(@.a, '\d')", "12: this string has"),
        ("match(@.a, 'a{99999999999}')", "12: a pattern is too large"),
        ("match(@.a, '(?!a).*')", "12: patterns cannot have look-around"),
        (&"@".repeat(1_025), "1,024 bytes"),
    ] {
        let error = Filter::parse_stored(filter).err().expect(filter);
        assert!(error.detail.contains(expected), "{filter}: {}", error.detail);
    }
}

#[test]
fn no_part_of_a_filter_causes_a_panic() {
    let filter = r#"!(@..é[1:-2:3]['\''] || count(@[?@.*]) >= -1.5e3) && search(@["\u00e9"], 'é\\.')"#;
    let boundaries = || (0..=filter.len()).filter(|at| filter.is_char_boundary(*at));
    for part in boundaries().flat_map(|start| boundaries().filter_map(move |end| filter.get(start..end))) {
        if let Ok(filter) = Filter::parse_stored(part) {
            filter.matches("d", &json!({"é": [1, [2]]})).expect(part);
        }
    }
}

/// Mutates valid filters with a seeded generator. `STARLING_TEST_FUZZ` sets the number of rounds.
#[test]
fn mutated_filters_are_refused_or_evaluated_without_a_panic() {
    const SEEDS: [&str; 4] = [
        r#"@.a[0] <= -1.5e3 && !(@['b\u00e9'] != "x\ud83d\ude00" || @.c)"#,
        "@.a[?@ == null] || count(@.a[1:-1:2]) > length(@.é)",
        r"match(@.é, '[a-z]{1,3}(\\p{L}|.)*') && search(@.é, @.é)",
        "value(@.a[-1]) == true && @.a[*] && $.a",
    ];
    let value = json!({"a": [1, null, "x"], "é": "a(", "c": {"$counter": 2}});
    let mut state = 1_u64;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let pool = Vec::from_iter(SEEDS.concat().chars());
    let rounds = std::env::var("STARLING_TEST_FUZZ").ok().and_then(|text| text.parse().ok()).unwrap_or(3_000);
    let mut accepted = 0;
    for _ in 0..rounds {
        let mut text = Vec::from_iter(SEEDS[below(SEEDS.len())].chars());
        for _ in 0..=below(3) {
            let at = below(text.len());
            let from = below(pool.len());
            let piece = pool[from..].iter().take(below(6)).copied();
            text.splice(at..(at + below(4)).min(text.len()), piece);
        }
        let text = String::from_iter(text);
        match Filter::parse_stored(&text) {
            Ok(filter) => accepted += usize::from(filter.matches("d", &value).is_ok()),
            Err(problem) => assert!(problem.detail.starts_with("invalid filter at position"), "{text}"),
        }
    }
    assert!(accepted > rounds / 100, "only {accepted} mutations reached the evaluator");
}

#[test]
fn rules_name_every_value_that_they_read() {
    let filter = "@.a.b > 1 && !(length(@.c[0].d) == count(@.e.*)) || match(@.f, @.g) || @.h[?@.i] || @..j";
    let rules =
        super::rules::Rules::new([("d".to_owned(), filter.into()), ("other".to_owned(), "@.k".into())]);
    assert_eq!(
        Vec::from_iter(rules.paths("d").iter().map(|path| path.join("."))),
        ["a.b", "c", "e", "f", "g", "h", ""]
    );
}

#[test]
fn an_invalid_pattern_or_prefix_is_refused_unless_its_rule_is_stored_already() {
    use super::rules::Rules;
    assert!(Filter::parse("match(@.a, '(')").is_err_and(|problem| problem.detail.contains("pattern \"(\"")));
    for bad in [r#""a/": "match(@.a, '(')""#, r#""/a/": "@.a""#, r#""./a/": "@.a""#] {
        let (alone, beside) = (format!("{{{bad}}}"), format!(r#"{{{bad}, "b/": "@.b"}}"#));
        assert!(Rules::fault_of_write(&beside, Some("{}")).is_some(), "{bad}");
        assert_eq!(Rules::fault_of_write(&beside, Some(&alone)), None);
    }
}
