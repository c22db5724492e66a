//! Compares measurements with the limits that a scenario expects.

use std::fmt::Display;

use crate::record::{Expectation, Violation};
use crate::world::queue::Time;

/// Holds if there is a measurement and it is at most `bound`.
pub(crate) fn at_most<T: PartialOrd + Display>(name: &str, bound: T, measured: Option<T>) -> Expectation {
    Expectation {
        name: name.to_owned(),
        held: measured.as_ref().is_some_and(|measured| *measured <= bound),
        bound: format!("at most {bound}"),
        measured: measured.map(|measured| measured.to_string()),
    }
}

/// Holds if the measurement is at least `bound`.
pub(crate) fn at_least<T: PartialOrd + Display>(name: &str, bound: T, measured: T) -> Expectation {
    Expectation {
        name: name.to_owned(),
        held: measured >= bound,
        bound: format!("at least {bound}"),
        measured: Some(measured.to_string()),
    }
}

pub(crate) fn not_as_expected(judged: &Expectation, at_us: Time) -> Violation {
    let name = &judged.name;
    let bound = &judged.bound;
    let measured = judged.measurement();
    let words = format!("expected {name} {bound}, measured {measured}");
    Violation { property: None, name: name.clone(), at_us, words, ..Violation::default() }
}
