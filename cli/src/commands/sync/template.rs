//! The Jinja template of `sync --template`.
//!
//! Values are data: they are never evaluated as templates, and never escaped. Printing a missing field is an error, so
//! that a half-filled file does not replace a good one.

use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::ValueKind;
use minijinja::{AutoEscape, Environment, Error, UndefinedBehavior, Value, context, escape_formatter};
use serde_json::Value as Json;

use crate::failure::Failure;

/// The JSON forms that a template sees as plain numbers and strings, as a filter does.
const FORMS: [&str; 4] = ["$counter", "$text", "$time", "$bytes"];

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
        // Jinja prints Python's `True` and `None`, which few configuration formats accept.
        environment.set_formatter(|out, state, value| match value.kind() {
            ValueKind::Bool => escape_formatter(out, state, &value.is_true().to_string().into()),
            ValueKind::None => escape_formatter(out, state, &"null".into()),
            _ => escape_formatter(out, state, value),
        });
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
            ("{{ docs.a.x }}", None),
            ("{% include 'other' %}", None),
        ] {
            let template = Template::parse("t.html".to_owned(), source).expect(source);
            assert_eq!(template.render([("a", &value)].into_iter()).ok().as_deref(), expected, "{source}");
        }
    }
}
