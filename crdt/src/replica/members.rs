//! Connections and failure detection: dialling, blocking, heartbeats and the exchange of membership views.

pub(super) mod earlier_charters;
pub(super) mod heartbeats;
pub(super) mod leaves;
pub(super) mod peers;
pub(super) mod raising;
pub(super) mod removed;
pub(super) mod stored;
pub(super) mod views;
