//! Prints the joins of hosts that used a bootstrap secret in the past, 50 a day, for `tools/bench/churn.py`.
//!
//! Usage: `departed SECRET_FILE COUNT`

use std::error::Error;
use std::time::UNIX_EPOCH;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Charter, JoinRequest, Label, Ticket, VerifiedStatement};

const DAY_MS: i64 = 86_400_000;

fn main() -> Result<(), Box<dyn Error>> {
    let [_, file, count] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: departed SECRET_FILE COUNT".into());
    };
    let text = std::fs::read_to_string(file)?;
    let mut words = text.split_whitespace().skip_while(|word| !word.starts_with("starling-ticket"));
    let ticket = Ticket::parse(words.next().ok_or("the file has no ticket")?)?;
    let mut charter = Charter::new(ticket.genesis.clone());
    for word in words {
        charter.insert(VerifiedStatement::from_bytes(&STANDARD.decode(word)?)?)?;
    }
    let witness = ticket.invite_identity();
    let yesterday = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())? - DAY_MS;
    for number in 0..count.parse::<i64>()? {
        let host = Identity::from_seed(&std::array::from_fn(|at| number.to_be_bytes()[at % 8]));
        let time = WallTime(yesterday - number * DAY_MS / 50);
        let request = JoinRequest::new(&ticket, &host, Label::new(format!("departed-{number}"))?);
        let join = charter.witness(&request, witness.key(), time)?.ok_or("the host is a member already")?;
        println!("{}", STANDARD.encode(charter.issue(&witness, time, join)?.to_bytes()));
    }
    Ok(())
}
