//! Prometheus's HTTP service discovery, from the documents and expiring entries under a prefix.
//!
//! Prometheus replaces its targets with each response and keeps them after an error. The list is therefore read from a
//! watch up to its `synced` marker, so that a node that is still fetching data never reports a part of it.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_api::{
    Code, Problem,
    feed::{Change, FeedQuery, Update},
};

use super::answer::{JsonResult, PathParams, QueryParams, ok};
use crate::service::{Feed, Service, ServiceError};

/// Maximum wait for the complete list. It is below Prometheus's default timeout of one minute.
const COMPLETE_TIME_MAX: Duration = Duration::from_secs(45);
/// Maximum size of all addresses and labels, because the response has no pages. It allows about 100,000 targets.
const TARGETS_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TargetsQuery {
    /// Only names that start with this.
    prefix: Option<String>,
}

/// One document or entry, as a Prometheus target group.
#[derive(Serialize, JsonSchema)]
pub(super) struct TargetGroup {
    /// The value's `address`.
    targets: Vec<String>,
    /// `__meta_starling_name`, and `__meta_starling_value_FIELD` for each string, number and boolean in the value.
    labels: BTreeMap<String, String>,
}

pub(super) async fn list(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(TargetsQuery { prefix }): QueryParams<TargetsQuery>,
) -> JsonResult<Vec<TargetGroup>> {
    service.require_first_sync(&space).await?;
    let mut query = FeedQuery::default();
    query.prefix = prefix;
    query.initial = true;
    query.entries = true;
    let groups = tokio::time::timeout(COMPLETE_TIME_MAX, collect(service.follow(&space, &query)?));
    groups.await.map_err(|_| incomplete())?.map(ok)
}

async fn collect(mut feed: Feed) -> Result<Vec<TargetGroup>, ServiceError> {
    let mut groups = BTreeMap::new();
    let mut bytes = 0;
    while let Some((update, _)) = feed.updates.next().await {
        if let Update::Change(change) = &update {
            let key = (change.event.space.clone(), change.event.name.clone());
            bytes -= groups.remove(&key).as_ref().map_or(0, TargetGroup::bytes);
            if let Some(group) = TargetGroup::of(change) {
                bytes += group.bytes();
                groups.insert(key, group);
            }
        }
        if bytes > TARGETS_BYTES_MAX {
            let detail = format!("the targets exceed {} MiB", TARGETS_BYTES_MAX >> 20);
            return Err(Problem::new(Code::LimitReached, detail).with_hint("use a longer prefix").into());
        }
        if matches!(update, Update::Synced(_)) {
            return Ok(groups.into_values().collect());
        }
    }
    Err(incomplete())
}

fn incomplete() -> ServiceError {
    Problem::new(
        Code::Busy,
        "the list of targets is incomplete: this node is syncing, overloaded or stopping",
    )
    .with_hint("try again; `starling status` shows the progress of a first sync")
    .into()
}

impl TargetGroup {
    /// Returns `None` for a deletion, and for a value without an address.
    fn of(change: &Change) -> Option<Self> {
        let fields = change.value.as_ref()?.as_object()?;
        let address = fields.get("address")?.as_str()?;
        let mut labels: BTreeMap<_, _> =
            fields.iter().filter_map(|(name, value)| label(name, value)).collect();
        labels.insert("__meta_starling_name".to_owned(), change.event.name.clone());
        labels.extend(change.space_name.clone().map(|name| ("__meta_starling_space".to_owned(), name)));
        Some(Self { targets: vec![address.to_owned()], labels })
    }

    fn bytes(&self) -> usize {
        self.labels.iter().map(|(name, value)| name.len() + value.len()).sum()
    }
}

/// Converts a field to a label. Prometheus rejects the whole response if one label has an invalid name.
fn label(field: &str, value: &Value) -> Option<(String, String)> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => return None,
    };
    let name = field.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    Some((format!("__meta_starling_value_{name}"), text))
}
