//! A serde adapter that refuses values which would not read back, and gives hash sets a stable order.
//!
//! `serde_json` writes NaN as `null`, reads a larger integer than 64 bits as a float, and keeps the last of two equal
//! keys. A set that is written in a new order moves its elements, which undoes their concurrent removal.

use std::collections::HashSet;

use serde::ser::{self, Error as _, Serialize, Serializer};

/// Wraps a value, a serialiser, or the state of a compound value.
pub(super) struct Strict<T>(pub(super) T, pub(super) Sets);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sets {
    Plain,
    /// Each set ends with an extra element, so that a comparison with the plain form finds it.
    Marked,
}

impl<T: Serialize> Serialize for Strict<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Strict(serializer, self.1))
    }
}

/// Serde's data model has no sets, so only the name of the type tells.
fn kind_of<Collection>() -> &'static str {
    let path = std::any::type_name::<Collection>().split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or_default()
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {
        $(fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        })*
    };
    ($($method:ident($($name:ident: $type:ty),*) -> $state:ident;)*) => {
        $(type $state = Strict<S::$state>;

        fn $method(self, $($name: $type),*) -> Result<Self::$state, S::Error> {
            self.0.$method($($name),*).map(|state| Strict(state, self.1))
        })*
    };
}

impl<S: Serializer> Serializer for Strict<S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeMap = UniqueKeys<S::SerializeMap>;

    forward! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: &'static str);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    forward! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: &'static str, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, length: usize) -> SerializeTupleVariant;
        serialize_struct(name: &'static str, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, length: usize) -> SerializeStructVariant;
    }

    fn serialize_f32(self, value: f32) -> Result<S::Ok, S::Error> {
        if value.is_finite() { self.0.serialize_f32(value) } else { self.serialize_f64(value.into()) }
    }

    fn serialize_f64(self, value: f64) -> Result<S::Ok, S::Error> {
        if !value.is_finite() {
            return Err(S::Error::custom(format!("JSON has no {value}; use an Option instead")));
        }
        self.0.serialize_f64(value)
    }

    fn serialize_i128(self, value: i128) -> Result<S::Ok, S::Error> {
        match u128::try_from(value) {
            Ok(value) => self.serialize_u128(value),
            Err(_) => self.0.serialize_i64(value.try_into().map_err(|_| too_large::<S>(value))?),
        }
    }

    fn serialize_u128(self, value: u128) -> Result<S::Ok, S::Error> {
        self.0.serialize_u64(value.try_into().map_err(|_| too_large::<S>(value))?)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_some(&Strict(value, self.1))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_struct(name, &Strict(value, self.1))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_variant(name, index, variant, &Strict(value, self.1))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        Ok(UniqueKeys { map: self.0.serialize_map(length)?, keys: HashSet::new(), sets: self.1 })
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result<S::Ok, S::Error> {
        let Self(serializer, sets) = self;
        let kind = kind_of::<I>();
        if !["HashSet", "BTreeSet", "BinaryHeap"].contains(&kind) {
            return serializer.collect_seq(elements.into_iter().map(|element| Strict(element, sets)));
        }
        let mut elements = Vec::from_iter(elements.into_iter().map(Some));
        if kind != "BTreeSet" {
            elements.sort_by_cached_key(|element| {
                // An element that fails here fails again below.
                let text = serde_json::to_string(&Strict(element, Sets::Plain)).unwrap_or_default();
                (text.parse::<i128>().ok(), text)
            });
        }
        if sets == Sets::Marked {
            elements.push(None);
        }
        serializer.collect_seq(elements.into_iter().map(|element| Strict(element, sets)))
    }
}

fn too_large<S: Serializer>(value: impl std::fmt::Display) -> S::Error {
    S::Error::custom(format!("{value} does not fit 64 bits; store it as a string"))
}

macro_rules! compound {
    ($($state:ident::$method:ident($($key:ident)?);)*) => {
        $(impl<S: ser::$state> ser::$state for Strict<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($key,)? &Strict(value, self.1))
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        })*
    };
}

compound! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(key);
    SerializeStructVariant::serialize_field(key);
}

/// A flattened map can repeat a field of its struct.
pub(super) struct UniqueKeys<M> {
    map: M,
    keys: HashSet<String>,
    sets: Sets,
}

impl<M: ser::SerializeMap> ser::SerializeMap for UniqueKeys<M> {
    type Ok = M::Ok;
    type Error = M::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), M::Error> {
        match self.keys.replace(serde_json::to_string(key).map_err(M::Error::custom)?) {
            Some(key) => Err(M::Error::custom(format!("the field {key} occurs twice"))),
            None => self.map.serialize_key(key),
        }
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), M::Error> {
        self.map.serialize_value(&Strict(value, self.sets))
    }

    fn end(self) -> Result<M::Ok, M::Error> {
        self.map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: impl Serialize) -> Option<String> {
        serde_json::to_string(&Strict(value, Sets::Plain)).ok()
    }

    #[test]
    fn only_sets_are_sorted() {
        let sets = vec![HashSet::from([30, -4, 200, 7, 1, 9]), HashSet::from([-9])];
        assert_eq!(text(sets).as_deref(), Some("[[-4,1,7,9,30,200],[-9]]"));
    }

    #[test]
    fn values_that_would_not_read_back_are_refused() {
        #[derive(serde::Serialize)]
        struct Open {
            a: u8,
            #[serde(flatten)]
            rest: serde_json::Value,
        }
        assert_eq!(text([Some(f32::NAN)]), None);
        assert_eq!(text(vec![(1, f64::NEG_INFINITY)]), None);
        assert_eq!(text(HashSet::from([1_u128 << 64])), None);
        assert_eq!(text(i128::from(i64::MIN) - 1), None);
        assert_eq!(text(Open { a: 1, rest: serde_json::json!({"a": 2}) }), None);
        assert_eq!(text((i128::from(u64::MAX), 0.1_f32)).as_deref(), Some("[18446744073709551615,0.1]"));
    }
}
