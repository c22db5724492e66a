//! The keys that a saved scenario keeps exactly as its file wrote them.
//!
//! A scenario's digest is the hash of its saved text, so the saved form of a key must never change. Most keys of the
//! fleet, the network, the workload and the faults are saved from [`Scenario`](super::Scenario), with their defaults
//! filled in. The others are *verbatim*: they are copied from the file, and only if it sets them.
//!
//! A new key must be verbatim, or its default would change every digest. Declare it with `verbatim` in the format
//! description, and mark its field `skip_serializing`. Type checks, `extends`, the JSON Schema, saved runs and
//! `sim shrink` then handle it.

use toml::Value;

use super::shape::{Field, Shape};

/// Removes the verbatim keys from `value` and returns them as a tree of the same shape, if there are any.
pub(super) fn split_off(value: &mut Value, shape: &Shape) -> Option<Value> {
    match (value, shape) {
        (Value::Array(items), Shape::List(inner)) => {
            let verbatim: Vec<_> = items.iter_mut().map(|item| split_off(item, inner)).collect();
            let or_empty = |item: Option<Value>| item.unwrap_or_else(|| toml::Table::new().into());
            verbatim
                .iter()
                .any(Option::is_some)
                .then(|| Value::Array(verbatim.into_iter().map(or_empty).collect()))
        }
        (Value::Table(table), Shape::Table(fields)) => split_fields(table, fields.iter()),
        (Value::Table(table), Shape::Tagged { tag, common, variants }) => {
            let name = table.get(*tag)?.as_str()?;
            let variant = variants.iter().find(|variant| variant.name == name)?;
            split_fields(table, common.iter().chain(variant.fields))
        }
        _ => None,
    }
}

fn split_fields<'a>(table: &mut toml::Table, fields: impl Iterator<Item = &'a Field>) -> Option<Value> {
    let verbatim = fields.filter_map(|field| {
        let value = if field.verbatim {
            table.remove(field.name)
        } else {
            split_off(table.get_mut(field.name)?, &field.shape)
        };
        Some((field.name.to_owned(), value?))
    });
    Some(verbatim.collect::<toml::Table>()).filter(|verbatim| !verbatim.is_empty()).map(Value::Table)
}

/// The dotted paths of the verbatim keys that a scenario file sets, such as `group.nat`.
pub(crate) fn keys_in(file: &str) -> Vec<String> {
    fn paths(value: &Value, path: &str) -> Vec<String> {
        match value {
            Value::Array(items) => items.iter().flat_map(|item| paths(item, path)).collect(),
            Value::Table(table) => {
                table.iter().flat_map(|(key, value)| paths(value, &format!("{path}{key}."))).collect()
            }
            _ => vec![path.trim_end_matches('.').to_owned()],
        }
    }
    let verbatim =
        toml::from_str(file).ok().and_then(|mut file| split_off(&mut file, &super::format::SCENARIO));
    verbatim.map_or_else(Vec::new, |verbatim| paths(&verbatim, ""))
}

/// Copies the verbatim keys of the faults in `old` to those of `new`.
pub(crate) fn copy_fault_keys(old: &Value, new: &mut Value) {
    let verbatim = split_off(&mut old.clone(), &super::format::SCENARIO);
    if let Some((faults, verbatim)) =
        new.get_mut("fault").zip(verbatim.as_ref().and_then(|verbatim| verbatim.get("fault")))
    {
        merge(faults, verbatim.clone());
    }
}

/// Puts back what [`split_off`] removed.
pub(super) fn merge(value: &mut Value, verbatim: Value) {
    match (value, verbatim) {
        (Value::Array(items), Value::Array(verbatim)) => {
            items.iter_mut().zip(verbatim).for_each(|(item, verbatim)| merge(item, verbatim));
        }
        (Value::Table(table), Value::Table(verbatim)) => {
            for (key, verbatim) in verbatim {
                if let Some(value) = table.get_mut(&key) {
                    merge(value, verbatim);
                } else {
                    table.insert(key, verbatim);
                }
            }
        }
        (value, verbatim) => *value = verbatim,
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::{Profile, load_text};

    #[test]
    fn verbatim_keys_are_inherited_saved_and_part_of_the_digest() {
        let base = "extends = 'two-datacentres-split'\n";
        let text = format!("{base}profile = 'lan'\n[[group]]\nname = 'west'\nnat = true\n");
        let [plain, loaded] = [base, &text].map(|text| load_text("t", text, None).expect("it loads"));
        let saved = load_text("t", &loaded.toml, None).expect("it loads again");
        assert_eq!((&saved.digest, &saved.scenario), (&loaded.digest, &loaded.scenario));
        assert_ne!(saved.digest, plain.digest);
        assert_eq!(saved.scenario.behind_nat(), [false, false, false, true, true, true]);
        assert_eq!(saved.scenario.profile(), Profile::Lan);
        assert_eq!(plain.scenario.profile(), Profile::Wan);
    }
}
