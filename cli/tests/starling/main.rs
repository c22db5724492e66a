//! End-to-end tests of the built program, with and without real nodes. Each module is a subject, except `support`.

mod command_line;
mod compat;
mod data;
mod following;
mod inspection;
mod manual;
mod membership;
mod network;
mod process;
mod simulation;
mod storage;
mod support;

#[path = "../../../node/tests/node/hostile/member.rs"]
#[allow(dead_code, reason = "each test uses the part it needs")]
mod member;
