//! Integration tests of a running node.

mod hostile;
mod http;
mod key_file;
mod starlingd;
