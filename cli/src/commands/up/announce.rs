//! The startup banner of `up`: the node's addresses and suggested next steps.
//!
//! The data comes from the HTTP API, so it matches what other commands see. The node writes its own log to stderr.

use std::io;
use std::time::Duration;

use starling_api::Client;
use starling_api::client::ClientError;
use starling_api::status::Status;

use crate::terminal::output::{Output, note};

/// Interval between checks for a node that has peers but no space.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Banner details that the node's status does not include.
pub(crate) struct BannerDetails {
    /// The data directory.
    pub(crate) data_dir: String,
    /// The API's TCP address, if any.
    pub(crate) http: Option<String>,
    /// True if mDNS discovery is enabled.
    pub(crate) mdns: bool,
}

/// Prints the banner and returns the node's status.
pub(crate) async fn announce(
    client: &Client,
    details: &BannerDetails,
    out: &mut Output,
) -> Result<Status, ClientError> {
    let status = client.status().await?;
    // A closed standard output is no reason to stop the node.
    let _ = print(&status, client, details, out).and_then(|()| out.flush());
    Ok(status)
}

fn print(status: &Status, client: &Client, details: &BannerDetails, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json_line(status);
    }
    let finds = if details.mdns { "nodes on this network find it by mDNS" } else { "mDNS is off" };
    out.line(&format!("starling {} runs as {}", status.version, status.name))?;
    out.fields([
        ("  key", Some(status.key.clone())),
        ("  peer id", Some(status.peer_id.clone())),
        ("  data", Some(details.data_dir.clone())),
        ("  api", Some(client.address().to_string())),
        ("  api on tcp", details.http.clone()),
        (
            out.wording("  listening", "  listens at"),
            Some(status.listen.join(" ")).filter(|text| !text.is_empty()),
        ),
        (
            out.wording("  advertised", "  tells others"),
            Some(status.advertise.join(" ")).filter(|text| !text.is_empty()),
        ),
        (out.wording("  discovery", "  found by"), Some(finds.to_owned())),
    ])?;
    if status.spaces.is_empty() {
        out.sentence(
            "next: create a space with `starling space create NAME`, or join one with `starling join TICKET`",
        )?;
    }
    Ok(())
}

/// Prints one hint if the node gains peers while it has no space. Returns silently once it has a space.
pub(crate) async fn advise_when_alone(client: &Client) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // An error means that the node is stopping.
        let Ok(status) = client.status().await else { return };
        if !status.spaces.is_empty() {
            return;
        }
        if status.peers > 0 {
            note(&format!(
                "{} peers are connected, but this node shares no space with them. Run `starling invite` \
                 on a member and `starling join TICKET` here, or create a space with `starling space \
                 create NAME`",
                status.peers
            ));
            return;
        }
    }
}
