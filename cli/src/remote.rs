//! Finds a running node, and reads from it.

pub(crate) mod across;
pub(crate) mod backoff;
pub(crate) mod connect;
pub(crate) mod first_sync;
pub(crate) mod lab_directory;
pub(crate) mod pages;
pub(crate) mod reader;
pub(crate) mod similar;
pub(crate) mod subscription;
