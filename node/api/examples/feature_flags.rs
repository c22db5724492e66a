//! Feature flags, read at startup and after every change.
//!
//! The flags are one document, `{"checkout-v2": true, …}`, that can be changed with `starling set`. The program keeps
//! the last flags it read while the node is unreachable.
//!
//! Run it with the address of a node and a space:
//! `cargo run --example feature_flags -- unix:$HOME/.local/share/starling/api.sock shop`

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use starling_api::document::WatchQuery;
use starling_api::{Client, ClientError, Code};

/// The document that holds the flags.
pub const DOCUMENT: &str = "flags/web";

/// Flags by name. A missing flag is off.
pub type Flags = BTreeMap<String, bool>;

/// Reads the current flags. The result is empty if the document does not exist.
pub async fn read(client: &Client, space: &str) -> Result<Flags, ClientError> {
    let value = match client.document(space, DOCUMENT).await {
        Ok(document) => document.value,
        Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => {
            return Ok(Flags::new());
        }
        Err(error) => return Err(error),
    };
    // Other programs write this document, so skip values that are not booleans.
    let members = value.as_object().into_iter().flatten();
    Ok(members.filter_map(|(name, value)| Some((name.clone(), value.as_bool()?))).collect())
}

/// Calls `on_change` with the current flags and after each change, until it returns `Break`.
pub async fn follow(
    client: &Client,
    space: &str,
    mut on_change: impl FnMut(&Flags) -> ControlFlow<()>,
) -> Result<(), ClientError> {
    // Start the watch before reading, so that no change is missed.
    let query = WatchQuery { prefix: Some(DOCUMENT.to_owned()), since: None };
    let mut changes = client.watch(space, query).await?;
    let mut flags = read(client, space).await?;
    while on_change(&flags).is_continue() {
        // The watch reconnects automatically without missing events.
        while changes.next().await?.name != DOCUMENT {}
        flags = read(client, space).await?;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args().skip(1);
    let (Some(address), Some(space)) = (words.next(), words.next()) else {
        return Err("say the address of a node and a space".into());
    };
    let client = Client::new(address.parse()?);
    follow(&client, &space, |flags| {
        println!("{flags:?}");
        ControlFlow::Continue(())
    })
    .await?;
    Ok(())
}
