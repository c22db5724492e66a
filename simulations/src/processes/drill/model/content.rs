//! Document values in the reference model of a drill, reduced to what its checks compare.
//!
//! A *place* is one of a document's five fields. An *atom* is a string, list element, word or counter amount in it. An
//! empty value equals an absent one. `order` checks the order of elements.

use std::fmt;

use serde_json::{Value, json};

/// The start of every unique value. A number follows.
const TOKEN: &str = "value-";

/// A field of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Counter,
    /// A string with two values, so that writes repeat them.
    Flag,
    List,
    /// A string that every write makes unique.
    Name,
    Text,
}

/// A string, a list element, a word of a text or an amount of a counter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Atom {
    Word(String),
    Amount(i64),
}

/// The sorted atoms of a document. A counter is one amount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content(pub(super) Vec<(Place, Atom)>);

impl Place {
    pub(crate) const ALL: [Self; 5] = [Self::Counter, Self::Flag, Self::List, Self::Name, Self::Text];

    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Counter => "count",
            Self::Flag => "flag",
            Self::List => "list",
            Self::Name => "name",
            Self::Text => "text",
        }
    }

    pub(crate) fn pointer(self) -> String {
        format!("/{}", self.field())
    }

    /// The JSON of this field, if it has only `atom`.
    pub(crate) fn json(self, atom: &Atom) -> Value {
        match (self, atom) {
            (_, Atom::Amount(amount)) => json!({ "$counter": amount }),
            (Self::List, Atom::Word(word)) => json!([word]),
            (Self::Text, Atom::Word(word)) => json!({ "$text": format!("{word} ") }),
            (_, Atom::Word(word)) => json!(word),
        }
    }
}

impl Atom {
    pub(crate) fn token(number: u64) -> Self {
        Self::Word(format!("{TOKEN}{number:05}"))
    }

    /// The number of a unique value.
    pub(crate) fn number(&self) -> Option<u64> {
        let Self::Word(word) = self else { return None };
        word.strip_prefix(TOKEN)?.parse().ok()
    }

    pub(super) fn amount(&self) -> i64 {
        if let Self::Amount(amount) = self { *amount } else { 0 }
    }
}

impl fmt::Display for Atom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(word) => f.write_str(word),
            Self::Amount(amount) => amount.fmt(f),
        }
    }
}

impl Content {
    pub(crate) fn of(document: &Value) -> Self {
        let in_place =
            |place: Place| atoms(&document[place.field()]).into_iter().map(move |atom| (place, atom));
        Place::ALL.into_iter().flat_map(in_place).collect()
    }

    /// The atoms of a value that a conflict lists at `pointer`.
    pub(crate) fn at(pointer: &str, value: &Value) -> Self {
        match pointer.split('/').nth(1) {
            Some(field) => Self::of(&json!({ field: value })),
            None => Self::of(value),
        }
    }

    pub(crate) fn atoms(&self) -> impl Iterator<Item = &Atom> {
        self.0.iter().map(|(_, atom)| atom)
    }

    pub(super) fn count(&self, place: Place, atom: &Atom) -> usize {
        self.0.iter().filter(|known| (known.0, &known.1) == (place, atom)).count()
    }

    pub(super) fn counter(&self) -> i64 {
        self.atoms().map(Atom::amount).sum()
    }
}

impl FromIterator<(Place, Atom)> for Content {
    fn from_iter<I: IntoIterator<Item = (Place, Atom)>>(all: I) -> Self {
        let (amounts, mut atoms): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, atom)| matches!(atom, Atom::Amount(_)));
        let sum: i64 = amounts.iter().map(|(_, atom)| atom.amount()).sum();
        atoms.extend((sum != 0).then_some((Place::Counter, Atom::Amount(sum))));
        atoms.sort();
        // Concurrent writes of one flag are one value.
        atoms.dedup_by(|one, other| one == other && one.0 == Place::Flag);
        Self(atoms)
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let field = |atoms: &[(Place, Atom)]| {
            let words = Vec::from_iter(atoms.iter().map(|(_, atom)| atom.to_string()));
            format!("{}: {}", atoms[0].0.field(), words.join(" "))
        };
        write!(f, "{{{}}}", Vec::from_iter(self.0.chunk_by(|a, b| a.0 == b.0).map(field)).join(", "))
    }
}

/// The atoms of a value, in its order.
pub(super) fn atoms(value: &Value) -> Vec<Atom> {
    match value {
        // Concurrent rewrites of a text can remove the space between two words.
        Value::String(text) => {
            let spaced = text.replace(TOKEN, &format!(" {TOKEN}"));
            spaced.split_whitespace().map(|word| Atom::Word(word.to_owned())).collect()
        }
        Value::Number(number) => Vec::from_iter(number.as_i64().map(Atom::Amount)),
        Value::Array(items) => items.iter().flat_map(atoms).collect(),
        Value::Object(members) => members.values().flat_map(atoms).collect(),
        Value::Null | Value::Bool(_) => Vec::new(),
    }
}
