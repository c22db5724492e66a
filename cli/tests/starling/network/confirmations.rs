//! Runs every command that confirms, in every layout. The table is in `tools/release/confirmations.py`.

use std::process::Command;

use crate::support::skip::skip;
use crate::support::starling;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/release/confirmations.py");

#[test]
fn commands_are_confirmed_exactly_if_the_far_member_has_their_writes() {
    if Command::new("python3").arg("--version").output().is_err() {
        return skip("python3", "the table is a Python script");
    }
    let program = starling::<_, &str>([]);
    // The script has a deadline for each step. Killing it would leave its nodes running.
    let ran = Command::new("python3").args(["-B", SCRIPT]).arg(program.get_program()).output().unwrap();
    let printed = [ran.stdout, ran.stderr].concat();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&printed));
}
