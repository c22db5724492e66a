//! The Jinja template of `sync --template`.
//!
//! Values are data: they are never evaluated as templates, and never escaped. Printing a missing field is an error, so
//! that a half-filled file does not replace a good one.

use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, StringInput, ValueKind};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value, context, escape_formatter,
    filters,
};
use serde_json::Value as Json;

use crate::failure::Failure;

/// The JSON forms that a template sees as plain numbers and strings, as a filter does.
const FORMS: [&str; 4] = ["$counter", "$text", "$time", "$bytes"];
/// Most instructions of one rendering: 200 for each of 100,000 documents. Loops can depend on values that other members write.
const INSTRUCTIONS_MAX: u64 = 20_000_000;
/// Levels of nesting that are searched for a missing value. Only a template can put one there.
const CHECKED_DEPTH_MAX: usize = 16;

pub(super) struct Template {
    environment: Environment<'static>,
    name: String,
}

impl Template {
    pub(super) fn load(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let source = std::fs::read_to_string(path)
            .map_err(|error| Failure::usage(format!("cannot read the template {name}")).caused_by(&error))?;
        Self::parse(name, &source).map_err(|error| Failure::usage("invalid template").caused_by(&error))
    }

    fn parse(name: String, source: &str) -> Result<Self, Error> {
        let mut environment = Environment::new();
        environment.set_syntax(SyntaxConfig::builder().keep_trailing_newline(true).build()?);
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_debug(true);
        environment.set_fuel(Some(INSTRUCTIONS_MAX));
        environment.set_formatter(|out, state, value| match value.kind() {
            // An inline `if` without `else` may print nothing.
            ValueKind::Undefined => escape_formatter(out, state, value),
            _ => escape_formatter(out, state, &text(value)?.into()),
        });
        environment.add_filter("string", text);
        environment.add_filter("join", join);
        environment.add_filter("tojson", tojson);
        // A byte order mark from the editor would break most configuration formats.
        environment.add_template_owned(name.clone(), source.trim_start_matches('\u{feff}').to_owned())?;
        Ok(Self { environment, name })
    }

    pub(super) fn render<'a>(
        &self,
        values: impl Iterator<Item = (&'a str, &'a Json)>,
    ) -> Result<String, Failure> {
        let docs = Value::from_pairs(values.map(|(name, value)| (name, convert(value))));
        let rendered =
            self.environment.get_template(&self.name).and_then(|template| template.render(context! { docs }));
        rendered.map_err(|error| {
            Failure::failed("the template failed, so the file is unchanged")
                .caused_by(&error)
                .next("correct the value, or let the template test for it with `if` or `default`")
        })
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
    let texts = items.try_iter()?.map(|item| {
        let mut steps = attribute.iter().flat_map(|path| path.split('.'));
        text(&steps.try_fold(item, |item, step| item.get_attr(step))?)
    });
    filters::join(state, &texts.collect::<Result<Value, _>>()?, separator, None, no_options())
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
        Json::Object(fields) => match FORMS.iter().find_map(|form| fields.get(*form)) {
            Some(inner) if fields.len() == 1 => convert(inner),
            _ => Value::from_pairs(fields.iter().map(|(name, value)| (name, convert(value)))),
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
