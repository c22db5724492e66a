//! Starling as a library, used as an application would use it.

#[path = "../../../examples/rust/src/main.rs"]
#[expect(dead_code, reason = "the release check runs the example's `main`")]
mod example;
mod following;
mod lifecycle;
mod read_back;
mod service;
mod tasks;
mod typed;

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_node::api::space::{CreateInvite, Role};
use starling_node::{Embedded, EmbeddedBuilder, SpaceClient};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Ends a test that hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Number {
    n: u64,
}

fn local(directory: impl AsRef<Path>) -> EmbeddedBuilder {
    Embedded::builder(directory).set("profile", "local")
}

/// A ticket for one writer.
async fn ticket(space: &SpaceClient) -> Outcome<String> {
    let invite = CreateInvite { role: Role::Writer, prefix: None, uses: Some(1), expires_in_s: None };
    Ok(space.client().invite(space.space(), &invite).await?.ticket)
}

async fn until(mut holds: impl FnMut() -> bool) -> Outcome {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    Ok(tokio::time::timeout(TIMEOUT, polling).await?)
}
