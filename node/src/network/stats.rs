//! Event counters, traffic totals and current faults, for metrics and `status`.

pub(super) mod counters;
pub(super) mod diagnostics;
pub(super) mod traffic;
