//! The Jinja template of `sync --template`.
//!
//! Values are data: they are never evaluated as templates, and never escaped. Printing a missing field is an error, so
//! that a half-filled file does not replace a good one.

mod encoding;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, StringInput, ValueKind, ValueOrKwargs};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value, context, escape_formatter,
    filters,
};
use serde_json::Value as Json;

use crate::terminal::failure::Failure;

/// Largest template, and largest result.
const SOURCE_BYTES_MAX: u64 = 16 << 20;
const OUTPUT_BYTES_MAX: usize = 64 << 20;
/// Most instructions of one rendering: 200 for each of 100,000 documents. Loops can depend on values that other members write.
const INSTRUCTIONS_MAX: u64 = 20_000_000;
/// Levels of nesting that are searched for a missing value. Only a template can put one there.
const CHECKED_DEPTH_MAX: usize = 16;

pub(super) struct Template {
    environment: Environment<'static>,
    name: String,
    /// Bytes of the values that this rendering has printed, also into variables and macros.
    printed: Arc<AtomicUsize>,
}

impl Template {
    /// Reads a template, which may read these environment `variables`.
    pub(super) fn load(path: &Path, variables: &[String]) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let source = starling_api::text::read_file(path, SOURCE_BYTES_MAX)
            .map_err(|error| Failure::usage(format!("cannot read the template {name}")).caused_by(&error))?;
        let mut template = Self::parse(name, &source)
            .map_err(|error| Failure::usage("invalid template").caused_by(&error))?;
        if !variables.is_empty() {
            let set = variables.iter().filter_map(|name| Some((name.clone(), std::env::var(name).ok()?)));
            template.environment.add_global("env", Value::from_pairs(set));
        }
        Ok(template)
    }

    pub(super) fn set_node_name(&mut self, name: &str) {
        self.environment.add_global("node", Value::from_pairs([("name", name)]));
    }

    fn parse(name: String, source: &str) -> Result<Self, Error> {
        let mut environment = Environment::new();
        environment.set_syntax(SyntaxConfig::builder().keep_trailing_newline(true).build()?);
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_debug(true);
        environment.set_fuel(Some(INSTRUCTIONS_MAX));
        let printed = Arc::new(AtomicUsize::new(0));
        let counter = printed.clone();
        environment.set_formatter(move |out, state, value| match value.kind() {
            // An inline `if` without `else` may print nothing.
            ValueKind::Undefined => escape_formatter(out, state, value),
            _ => {
                let text = text(value)?;
                check_size(counter.fetch_add(text.len(), Ordering::Relaxed) + text.len())?;
                escape_formatter(out, state, &text.into())
            }
        });
        add_strict_filters(&mut environment);
        encoding::add_filters(&mut environment);
        environment.add_function("fail", fail);
        environment.add_filter("string", text);
        environment.add_filter("join", join);
        environment.add_filter("tojson", tojson);
        // A byte order mark from the editor would break most configuration formats.
        environment.add_template_owned(name.clone(), source.trim_start_matches('\u{feff}').to_owned())?;
        Ok(Self { environment, name, printed })
    }

    pub(super) fn render<'a>(
        &self,
        values: impl Iterator<Item = (&'a str, &'a Json)>,
    ) -> Result<String, Failure> {
        let docs = Value::from_pairs(values.map(|(name, value)| (name, convert(value))));
        let template = self.environment.get_template(&self.name);
        let mut out = Bounded(Vec::new());
        self.printed.store(0, Ordering::Relaxed);
        let rendered =
            template.and_then(|template| template.render_captured_to(context! { docs }, &mut out).map(drop));
        rendered.map(|()| String::from_utf8_lossy(&out.0).into_owned()).map_err(|error| {
            let advice = if error.kind() == ErrorKind::OutOfFuel {
                format!(
                    "a rendering may take {INSTRUCTIONS_MAX} steps; select documents once, outside any loop"
                )
            } else {
                "correct the value, or let the template test for it with `if` or `default`".to_owned()
            };
            Failure::failed("the template failed, so the file is unchanged").caused_by(&error).next(advice)
        })
    }
}

/// The result of a rendering.
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_size(self.0.len() + bytes.len()).map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > OUTPUT_BYTES_MAX {
        return Err(Error::new(
            ErrorKind::InvalidOperation,
            format!("the output exceeds {} MiB", OUTPUT_BYTES_MAX >> 20),
        ));
    }
    Ok(())
}

/// Replaces the filters that would accept a missing value, or print Python's `True` and `None`.
fn add_strict_filters(environment: &mut Environment<'static>) {
    let of_text = [
        ("e", Value::from_function(filters::escape)),
        ("escape", Value::from_function(filters::escape)),
        ("indent", Value::from_function(filters::indent)),
        ("replace", Value::from_function(filters::replace)),
        ("safe", Value::from_function(filters::safe)),
        ("trim", Value::from_function(filters::trim)),
        ("urlencode", Value::from_function(filters::urlencode)),
    ];
    let others = [
        ("bool", Value::from_function(filters::bool)),
        ("chain", Value::from_function(filters::chain)),
        ("format", Value::from_function(filters::format)),
        ("pprint", Value::from_function(filters::pprint)),
        ("zip", Value::from_function(filters::zip)),
    ];
    let all = of_text.into_iter().map(|filter| (filter, true)).chain(others.map(|filter| (filter, false)));
    for ((name, filter), takes_text) in all {
        environment.add_filter(name, move |state: &mut State, arguments: Rest<ValueOrKwargs>| {
            let mut arguments = arguments.into_values();
            arguments.iter().try_for_each(|argument| check_defined(argument, CHECKED_DEPTH_MAX))?;
            if let Some(first) = arguments.first_mut().filter(|_| takes_text)
                && matches!(first.kind(), ValueKind::Bool | ValueKind::None)
            {
                *first = text(first)?.into();
            }
            check_size(size_after(name, &arguments))?;
            filter.call(state, &arguments)
        });
    }
}

/// Estimates the size of a result that can be much larger than the arguments; 0 for other filters.
fn size_after(filter: &str, arguments: &[Value]) -> usize {
    let text = |at: usize| arguments.get(at).and_then(Value::as_str).unwrap_or_default();
    match (filter, arguments.get(1)) {
        ("indent", Some(width)) => {
            let width = width.as_usize().or_else(|| width.get_attr("width").ok()?.as_usize());
            width.unwrap_or(0).saturating_mul(text(0).lines().count().max(1))
        }
        ("replace", _) => text(0).matches(text(1)).count().saturating_mul(text(2).len()),
        _ => 0,
    }
}

/// Prints a value. Jinja would print Python's `True` and `None`, which few configuration formats accept.
fn text(value: &Value) -> Result<String, Error> {
    match value.kind() {
        ValueKind::String | ValueKind::Number => Ok(value.to_string()),
        _ => Ok(tojson(value, None, no_options())?.to_string()),
    }
}

/// Prints the items with [`text`]. The library joins them, so that the work counts towards [`INSTRUCTIONS_MAX`].
fn join(
    state: &mut State,
    items: &Value,
    separator: Option<StringInput<'_>>,
    options: Kwargs,
) -> Result<Value, Error> {
    let attribute: Option<&str> = options.get("attribute")?;
    options.assert_all_used()?;
    check_defined(items, 0)?;
    let mut bytes = 0;
    let texts = items.try_iter()?.map(|item| {
        let mut steps = attribute.iter().flat_map(|path| path.split('.'));
        let text = text(&steps.try_fold(item, |item, step| item.get_attr(step))?)?;
        bytes += text.len() + separator.as_ref().map_or(0, |separator| separator.as_str().len());
        check_size(bytes).map(|()| text)
    });
    let texts = texts.collect::<Result<Value, _>>()?;
    filters::join(state, &texts, separator, None, no_options())
}

fn fail(message: &Value) -> Result<Value, Error> {
    Err(Error::new(ErrorKind::InvalidOperation, text(message)?))
}

fn no_options() -> Kwargs {
    Kwargs::from_iter::<[(&str, Value); 0]>([])
}

fn tojson(value: &Value, indent: Option<Value>, options: Kwargs) -> Result<Value, Error> {
    check_defined(value, CHECKED_DEPTH_MAX)?;
    filters::tojson(value, indent, options)
}

/// Fails if a value is missing, or has a missing part at most `depth` levels down.
fn check_defined(value: &Value, depth: usize) -> Result<(), Error> {
    match value.kind() {
        ValueKind::Undefined => Err(ErrorKind::UndefinedError.into()),
        ValueKind::Seq | ValueKind::Iterable if depth > 0 => {
            value.try_iter()?.try_for_each(|item| check_defined(&item, depth - 1))
        }
        ValueKind::Map if depth > 0 => {
            value.try_iter()?.try_for_each(|key| check_defined(&value.get_item(&key)?, depth - 1))
        }
        _ => Ok(()),
    }
}

fn convert(json: &Json) -> Value {
    match json {
        Json::Null => Value::from(()),
        Json::Bool(value) => Value::from(*value),
        Json::Number(number) => {
            number.as_i128().map_or_else(|| number.as_f64().unwrap_or_default().into(), Value::from)
        }
        Json::String(text) => Value::from(text),
        Json::Array(items) => items.iter().map(convert).collect(),
        Json::Object(fields) => match crate::plain::inner(json) {
            Some(inner) => convert(inner),
            None => Value::from_pairs(fields.iter().map(|(name, value)| (name, convert(value)))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_print_as_written_and_a_missing_one_fails() {
        let value =
            serde_json::json!({"n": {"$counter": 3}, "s": "<{{ 1 }}>", "b": true, "z": null, "l": [1.5, 2]});
        for (source, expected) in [
            ("{% for name, v in docs|items %}{{ name }} {{ v.n + 1 }}{% endfor %}\n", Some("a 4\n")),
            ("{{ docs.a.s }} {{ docs.a.b }} {{ docs.a.z }}", Some("<{{ 1 }}> true null")),
            ("{{ docs.a.l|tojson|replace(' ', '') }}", Some("[1.5,2]")),
            ("{% if docs.a.x %}x{% endif %}{{ docs.a.x|default(1) }}", Some("1")),
            ("\u{feff}a", Some("a")),
            (
                "{{ [docs.a.b, docs.a.z, 'x']|join(',') }} {{ '=' ~ docs.a.b|string }}",
                Some("true,null,x =true"),
            ),
            (
                "{{ [docs.a.b]|list }}{{ 1 if false }} {{ [docs.a, docs.a]|join('+', attribute='n') }}",
                Some("[true] 3+3"),
            ),
            ("{{ 'a b'|urlencode }}", Some("a%20b")),
            (
                "{{ docs.a.b|urlencode }} {{ docs.a.z|trim }} {{ 'a\nb'|indent(width=1) }}",
                Some("true null a\n b"),
            ),
            ("{{ {'k': docs.a.x}|urlencode }}", None),
            ("{{ '%s'|format(docs.a.x) }}", None),
            ("{{ 'a\nb'|indent(99999999999) }}", None),
            (
                "{% set t = 'x' * 9999999 %}{% set u %}{% for i in range(9) %}{{ t }}{% endfor %}{% endset %}",
                None,
            ),
            (
                "{{ 'é?'|b64encode }} {{ 'w6k/\n'|b64decode }} {{ docs.a.b|b64encode }}",
                Some("w6k/ é? dHJ1ZQ=="),
            ),
            (r#"{{ ('{"k": [1, true]}'|fromjson).k[1] }}"#, Some("true")),
            (r#"{{ "it's $(x)"|shellquote }} {{ ''|shellquote }}"#, Some(r"'it'\''s $(x)' ''")),
            ("{{ '/w=='|b64decode }}", None),
            ("{{ 'AA=='|b64decode|shellquote }}", None),
            ("{{ '{'|fromjson }}", None),
            ("{{ fail('no') if docs.a.b }}", None),
            ("{{ docs.a.x }}", None),
            ("{{ docs.a.x|tojson }}", None),
            ("{{ docs.a.x|join }}", None),
            ("{{ {'k': [docs.a.x]}|tojson }}", None),
            ("{{ [docs.a]|map(attribute='x')|join }}", None),
            ("{{ [docs.a]|join(attribute='x') }}", None),
            ("{% include 'other' %}", None),
        ] {
            let template = Template::parse("t.html".to_owned(), source).expect(source);
            assert_eq!(template.render([("a", &value)].into_iter()).ok().as_deref(), expected, "{source}");
        }
    }

    #[test]
    fn a_missing_field_fails_through_every_filter_except_default() {
        let filters = "safe escape e lower upper title capitalize replace('a','b') length count dictsort items reverse trim \
                       join split lines round abs int float attr('a') first last min max sort list string bool batch(1) \
                       slice(1) sum indent(2) select reject selectattr('a') rejectattr('a') map('int') groupby('a') unique \
                       chain([1]) zip([1]) pprint format tojson urlencode b64encode b64decode fromjson shellquote";
        let passes = |filter: &&str| {
            let template =
                Template::parse("t".to_owned(), &format!("{{{{ docs.missing|{filter} }}}}")).unwrap();
            template.render(std::iter::empty()).is_ok()
        };
        assert_eq!(
            Vec::from_iter(filters.split_whitespace().chain(["default(1)"]).filter(passes)),
            ["default(1)"]
        );
    }

    #[test]
    fn a_join_counts_towards_the_step_limit() {
        let mut template = Template::parse("t".to_owned(), "{{ range(5000)|join(',') }}").unwrap();
        template.environment.set_fuel(Some(100));
        assert!(template.render(std::iter::empty()).unwrap_err().summary().contains("fuel"));
    }

    #[test]
    fn an_endless_template_fails() {
        let source = "{% for a in range(100000) %}{% for b in range(100000) %}{% endfor %}{% endfor %}";
        let failure =
            Template::parse("t".to_owned(), source).unwrap().render(std::iter::empty()).unwrap_err();
        assert!(failure.summary().contains("fuel"), "{}", failure.summary());
    }
}
