//! The oracles, which record what happened outside the nodes, and the checks that judge a run by them.
//!
//! Each check owns its state, reads the run's facts from `Fleet`, and returns its findings as `Checked`. [`properties`]
//! has the rules themselves, as plain functions that runs of real processes use too.

pub(crate) mod acknowledgements;
pub(crate) mod application;
pub(crate) mod clients;
pub(crate) mod delays;
pub(crate) mod entries;
pub(crate) mod expectations;
pub(crate) mod findings;
pub(crate) mod fleet;
pub(crate) mod forks;
pub(crate) mod freshness;
pub(crate) mod held;
pub(crate) mod isolation;
pub(crate) mod journal;
pub mod oracle;
pub(crate) mod outcome;
pub(crate) mod presence;
pub(crate) mod probes;
pub mod properties;
pub(crate) mod pruning;
pub(crate) mod races;
pub(crate) mod receipts;
pub(crate) mod revocations;
pub(crate) mod rules;
pub(crate) mod sides;
pub(crate) mod signatures;
pub(crate) mod stores;
pub(crate) mod stranded;
pub(crate) mod suspects;
pub(crate) mod traffic;
pub(crate) mod transfers;
pub(crate) mod winners;

/// The checks that have state.
#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) acknowledgements: acknowledgements::Acknowledgements,
    pub(crate) clients: clients::Clients,
    pub(crate) delays: delays::Delays,
    pub(crate) entries: entries::Entries,
    pub(crate) forks: forks::Forks,
    pub(crate) freshness: freshness::Freshness,
    pub(crate) held: held::Held,
    pub(crate) isolation: isolation::Isolation,
    pub(crate) presences: presence::Presences,
    pub(crate) probes: probes::Probes,
    pub(crate) pruning: pruning::Pruning,
    pub(crate) races: races::Races,
    pub(crate) receipts: receipts::Receipts,
    pub(crate) revocations: revocations::Revocations,
    pub(crate) sides: sides::ActivePartitions,
    pub(crate) traffic: traffic::Traffic,
    pub(crate) transfers: transfers::Transfers,
    pub(crate) winners: winners::Winners,
}
