//! Members: their health, their rights and their removal.

pub(crate) mod admin_key;
pub(crate) mod health;
pub(crate) mod lag;
pub(crate) mod overdue;
pub(crate) mod progress;
pub(crate) mod removal;
pub(crate) mod retention;
pub(crate) mod role;
pub(crate) mod table;
pub(crate) mod targets;
