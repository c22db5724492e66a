//! Test support shared by the workspace and the fuzz targets: an in-memory mesh of replicas, fault injection,
//! hostile inputs and the bodies of the fuzz targets. It is not published.

pub mod draws;
pub mod fuzzed;
pub mod harm;
pub mod hostile_changes;
pub mod kept;
pub mod mesh;
pub mod messages;
