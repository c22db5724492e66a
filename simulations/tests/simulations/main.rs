//! Integration tests of the simulator and the charter model.

mod charter_conformance;
mod charter_model;
mod charter_model_random;
mod command;
mod coverage;
mod data;
mod experiments;
mod faults;
mod fleets;
mod fuzz;
mod fuzzed;
mod guide;
mod joins;
mod leaves;
mod membership;
mod own_retention;
mod regressions;
mod retention;
mod spaces;
