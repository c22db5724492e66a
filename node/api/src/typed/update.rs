//! Computes the value that an `update` writes, and checks that the type reads it as the program left it.
//!
//! Stored fields that the type does not write can still affect what it reads: an alias, or a field of another variant.

use std::collections::HashMap;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

use super::SpaceError;
use super::pairing::pair;
use super::rebase::rebase;
use super::sets::KnownSets;
use super::strict::{Sets, Strict};
use super::values::{decode, encode};

/// Most times that a value is read back. Each correction can make an untagged enum match another variant.
const CHECKS_MAX: usize = 4;

pub(super) fn edited<T: Serialize + DeserializeOwned, E: From<SpaceError>>(
    name: &str,
    stored: &Value,
    edit: impl FnOnce(&mut T) -> Result<(), E>,
) -> Result<Value, E> {
    let mut typed: T = decode(name, stored)?;
    let before = encode(name, &typed)?;
    edit(&mut typed)?;
    let after = encode(name, &typed)?;

    let unreadable = |source| SpaceError::Encode { name: name.to_owned(), source };
    let marked = serde_json::to_value(Strict(&typed, Sets::Marked)).map_err(unreadable)?;
    let mut updated = rebase(stored, &before, &after, &KnownSets::find(&after, &marked));
    let mut unwanted = None;
    for _ in 0..CHECKS_MAX {
        let read = encode(name, &T::deserialize(&updated).map_err(unreadable)?)?;
        if read == after {
            return Ok(updated);
        }
        unwanted = correct(&mut updated, &read, &after);
    }
    // Any other difference is the type's own, as with `skip_deserializing`: the value is stored as it was serialised.
    let Some(field) = unwanted else { return Ok(updated) };
    let reason = format!(
        "the field `{field}` would keep a value, through an alias or a default; `put` removes an alias"
    );
    Err(unreadable(serde_json::Error::custom(reason)).into())
}

/// Overwrites the parts of `value` that were `read` as something else than `wanted`. Returns a field that was read
/// although it is not wanted.
fn correct(value: &mut Value, read: &Value, wanted: &Value) -> Option<String> {
    let mut unwanted = None;
    match (value, read, wanted) {
        _ if read == wanted => {}
        (Value::Object(fields), Value::Object(read), Value::Object(wanted)) => {
            for key in read.keys().filter(|key| !wanted.contains_key(*key)) {
                fields.remove(key);
                unwanted = Some(key.clone());
            }
            for (key, wanted) in wanted.iter().filter(|(key, wanted)| read.get(*key) != Some(wanted)) {
                let field = fields.entry(key).or_insert(Value::Null);
                unwanted = correct(field, read.get(key).unwrap_or(&Value::Null), wanted).or(unwanted);
            }
        }
        // A collection of another crate can have a new order each time.
        (_, Value::Array(read), Value::Array(wanted)) if counts(read) == counts(wanted) => {}
        (Value::Array(elements), Value::Array(read), Value::Array(wanted)) if read.len() == wanted.len() => {
            for (index, (read, wanted)) in pair(elements, wanted).into_iter().zip(read.iter().zip(wanted)) {
                if let Some(index) = index {
                    unwanted = correct(&mut elements[index], read, wanted).or(unwanted);
                }
            }
        }
        (value, _, _) => value.clone_from(wanted),
    }
    unwanted
}

fn counts(elements: &[Value]) -> HashMap<&Value, usize> {
    let mut counts = HashMap::new();
    for element in elements {
        *counts.entry(element).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    fn replaced<T: Serialize + DeserializeOwned>(stored: &Value, new: T) -> Result<Value, SpaceError> {
        edited("a", stored, |value: &mut T| {
            *value = new;
            Ok(())
        })
    }

    #[test]
    fn clearing_a_field_under_its_alias_is_refused() {
        #[derive(Serialize, Deserialize)]
        struct Offer {
            #[serde(alias = "code", skip_serializing_if = "Option::is_none")]
            coupon: Option<u8>,
        }
        let error = replaced(&json!([{"code": 1}]), [Offer { coupon: None }]).expect_err("an alias");
        assert!(error.to_string().contains("`coupon` would keep a value"), "{error}");
        assert_eq!(
            replaced(&json!({"coupon": 1, "x": 1}), Offer { coupon: None }).ok(),
            Some(json!({"x": 1}))
        );
    }

    #[test]
    fn a_new_variant_does_not_read_what_the_old_one_ignored() {
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "kind")]
        enum Price {
            Free,
            Paid {
                #[serde(skip_serializing_if = "Option::is_none")]
                cap: Option<u8>,
            },
        }
        let updated = replaced(&json!({"kind": "Free", "cap": 3, "x": 1}), Price::Paid { cap: None });
        assert_eq!(updated.ok(), Some(json!({"kind": "Paid", "x": 1})));
    }

    #[test]
    fn a_set_gains_no_member_where_it_loses_one() {
        let set = |members: [u8; 3]| std::collections::BTreeSet::from(members);
        assert_eq!(replaced(&json!([1, 5, 7]), set([2, 5, 7])).ok(), Some(json!([5, 7, 2])));
        assert_eq!(replaced(&json!([1, 5, 7]), set([1, 2, 5])).ok(), Some(json!([1, 2, 5])));
        assert_eq!(replaced(&json!([5, 1, 7]), set([1, 5, 8])).ok(), Some(json!([5, 8, 1])));
        assert_eq!(replaced(&json!([1, 5, 5, 7, 7]), set([0, 1, 5])).ok(), Some(json!([0, 1, 5, 5])));
        assert_eq!(replaced(&json!([1, 5, 7]), vec![2, 5, 7]).ok(), Some(json!([2, 5, 7])));
    }

    #[test]
    fn a_random_default_is_stored_as_the_program_saw_it() {
        #[derive(Serialize, Deserialize)]
        struct Item {
            #[serde(default = "crate::internal::backoff::random")]
            id: u64,
        }
        let mut seen = 0;
        let updated = edited("a", &json!([{"x": 1}]), |items: &mut Vec<Item>| {
            seen = items[0].id;
            Ok::<_, SpaceError>(())
        });
        assert_eq!(updated.ok(), Some(json!([{"id": seen, "x": 1}])));
    }
}
