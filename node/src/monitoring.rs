//! Metrics, logging and the expiry of the API's certificate. Every higher layer reports through them.

pub(crate) mod certificate_expiry;
pub mod logging;
pub mod metrics;
