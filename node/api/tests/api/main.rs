//! Integration tests of the API types and the client.

mod client;
mod connections;
mod prose;
mod retries;
mod types;
