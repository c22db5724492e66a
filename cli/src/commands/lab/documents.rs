//! The document routes of the `starling lab` API: write on one node, and read from all to compare their copies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use hyper::StatusCode;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::client::WriteOptions;
use starling_api::document::Operation;
use starling_api::internal::json::Plain;
use starling_api::listing::ListingQuery;
use starling_api::{Client, ClientError, Code};
use starling_simulations::processes::Lab;

use super::refusal::Refusal;

/// The most names in a listing.
const NAMES_MAX: u32 = 200;
/// Timeout of a read, so that one node does not hold back the others' answers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of a write.
#[derive(Deserialize)]
pub(super) struct Write {
    node: String,
    doc: String,
    /// A [`Whole`] or an [`Operation`].
    #[serde(flatten, deserialize_with = "starling_api::internal::json::map")]
    edit: BTreeMap<String, Value>,
}

/// A write of a whole document.
#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
enum Whole {
    Put { value: Plain },
    Delete {},
}

pub(super) async fn write(lab: &Lab<'_>, Write { node, doc, edit }: Write) -> Result<Value, Refusal> {
    let client = lab.client(&node)?;
    let edit = Value::from_iter(edit);
    let options = WriteOptions::default();
    if edit["op"] == "increment" && !edit["by"].is_i64() {
        return Err(Refusal::bad_request("a counter changes by a whole number, such as 1 or -3"));
    }
    let invalid = |error| Refusal::bad_request(format!("invalid write: {error}"));
    let written = if matches!(edit["op"].as_str(), Some("put" | "delete")) {
        match Whole::deserialize(edit).map_err(invalid)? {
            Whole::Put { value: Plain(value) } => {
                client.put(Lab::SPACE, &doc, value.to_string(), &options).await?
            }
            Whole::Delete {} => client.delete(Lab::SPACE, &doc, &options).await?,
        }
    } else {
        client.operate(Lab::SPACE, &doc, &Operation::deserialize(edit).map_err(invalid)?, &options).await?
    };
    Ok(json!(written))
}

/// Lists the first names that exist on any running node.
pub(super) async fn names(lab: &Lab<'_>) -> Value {
    let mut query = ListingQuery::default();
    (query.limit, query.entries) = (Some(NAMES_MAX), true);
    let pages = read_all(lab, async |client| client.list(Lab::SPACE, &query).await).await;
    let items = pages.into_iter().filter_map(|(_, page)| page.ok()).flat_map(|page| page.items);
    let names: BTreeSet<String> = items.map(|item| item.document.name).collect();
    json!({ "items": Vec::from_iter(names.into_iter().take(NAMES_MAX as usize)) })
}

/// Reads the document in the query `name=NAME` on every node.
pub(super) async fn copies(lab: &Lab<'_>, query: Option<&str>) -> Result<Value, Refusal> {
    let name = query.unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("name="));
    let name = name
        .and_then(|name| Some(percent_decode_str(&name.replace('+', " ")).decode_utf8().ok()?.into_owned()));
    let name = name.filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Refusal::bad_request("the query needs a document: ?name=NAME"))?;
    let mut items = Vec::new();
    for (node, copy) in read_all(lab, async |client| copy(client, &name).await).await {
        let mut item = match copy {
            Ok(copy) => copy,
            Err(refusal) if refusal.status == StatusCode::BAD_REQUEST => return Err(refusal),
            Err(refusal) => json!({ "error": refusal.detail }),
        };
        item["node"] = json!(node);
        items.push(item);
    }
    Ok(json!({ "items": items }))
}

/// One node's value and conflicts, or an empty object if it has no such document.
async fn copy(client: &Client, name: &str) -> Result<Value, ClientError> {
    let read = async {
        let document = client.document(Lab::SPACE, name).await?;
        // An expiring entry has no entity tag, and no conflicts.
        if document.etag.is_none() {
            return Ok(json!({ "value": document.value, "conflicts": [], "entry": true }));
        }
        let conflicts = client.conflicts(Lab::SPACE, name).await?.items;
        Ok(json!({ "value": document.value, "conflicts": conflicts }))
    };
    read.await.or_else(|error: ClientError| match error.problem() {
        Some(problem) if problem.code == Code::UnknownDocument => Ok(json!({})),
        _ => Err(error),
    })
}

/// Reads from all nodes concurrently. Returns each node's name and result.
async fn read_all<T>(
    lab: &Lab<'_>,
    read: impl AsyncFn(&Client) -> Result<T, ClientError>,
) -> Vec<(String, Result<T, Refusal>)> {
    let read_one = async |name: &str| -> Result<T, Refusal> {
        let client = lab.client(name)?;
        let late =
            |_| Refusal::new(StatusCode::BAD_GATEWAY, "unreachable", format!("{name} does not answer"));
        Ok(tokio::time::timeout(READ_TIMEOUT, read(&client)).await.map_err(late)??)
    };
    let names = Vec::from_iter(lab.nodes().into_iter().map(|node| node.name));
    let results = join_all(names.iter().map(|name| read_one(name))).await;
    names.into_iter().zip(results).collect()
}
