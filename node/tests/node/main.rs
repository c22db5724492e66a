//! Integration tests of a running node.

mod embedding;
mod hostile;
mod http;
mod key_file;
mod starlingd;
