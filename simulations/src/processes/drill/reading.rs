//! The API reads behind the checks of a drill: a host's documents, conflicts, quarantine and history.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use starling_api::evidence::{QuarantineItem, QuarantineQuery};
use starling_api::listing::ListingQuery;
use starling_api::{Client, ClientError, Code, Heads};
use starling_crdt::base::feature::Release;
use tokio::time::sleep;

use super::Halt;
use super::agreement::Agreement;
use super::model::{Content, Evidence};
use super::site::Site;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;

/// The prefix of the documents that the model describes.
pub(super) const DATA: &str = "data/";
/// The code of an overdue edit in `quarantine`.
pub(super) const OVERDUE: &str = "overdue";
/// The pause between two readings while the operator waits.
pub(super) const POLL: Duration = Duration::from_millis(50);

/// The heads of each document, and its value unless it is deleted. The documents under a prefix fit one page.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Listing(BTreeMap<String, (Heads, Option<Value>)>);

impl Listing {
    pub(super) fn value(&self, name: &str) -> Option<&Value> {
        self.0.get(name)?.1.as_ref()
    }

    pub(super) fn heads(&self, name: &str) -> Option<&Heads> {
        self.0.get(name).map(|(heads, _)| heads)
    }

    pub(super) fn contents(&self) -> BTreeMap<String, Content> {
        self.0
            .iter()
            .filter_map(|(name, (_, value))| Some((name.clone(), Content::of(value.as_ref()?))))
            .collect()
    }
}

pub(super) async fn list(
    site: &Site<'_>,
    host: usize,
    space: usize,
    prefix: &str,
) -> Result<Listing, ClientError> {
    let mut query = ListingQuery::default();
    query.prefix = Some(prefix.to_owned());
    query.deleted = true;
    query.values = true;
    let page = site.fleet.client(host).list(&site.secrets.spaces[space].name, &query).await?;
    let entry = |item: starling_api::listing::Item| {
        let value = item.value.filter(|_| !item.document.deleted);
        (item.document.name, (item.document.heads, value))
    };
    Ok(Listing(page.items.into_iter().map(entry).collect()))
}

/// Waits until `hosts` have the same versions under a prefix.
pub(super) async fn agreed(
    site: &Site<'_>,
    agreement: &Agreement,
    (hosts, space): (&[usize], usize),
    prefix: &str,
) -> Result<Listing, Halt> {
    let since = agreement.now();
    loop {
        let mut listings = Vec::new();
        for &host in hosts {
            listings.push(list(site, host, space, prefix).await.ok());
        }
        let Some(odd) = listings.iter().position(|listing| listing.is_none() || *listing != listings[0])
        else {
            return Ok(listings.pop().flatten().unwrap_or_default());
        };
        if agreement.is_overdue(since) {
            let [ours, theirs] = [odd, 0].map(|at| listings[at].clone().unwrap_or_default().0);
            let name = ours.keys().chain(theirs.keys()).find(|name| ours.get(*name) != theirs.get(*name));
            let name = name.map_or(prefix, String::as_str);
            let space = &site.secrets.spaces[space].name;
            let words = format!("does not agree with {{other}} on {name} in {space}");
            return Err(Halt::Violated(vec![
                Finding::at(Property::Liveness, hosts[odd], words).about(hosts[0]),
            ]));
        }
        sleep(POLL).await;
    }
}

/// A document of `listing`, with the conflicts that `host` lists for it.
pub(super) async fn evidence(
    site: &Site<'_>,
    (host, space): (usize, usize),
    listing: &Listing,
    name: &str,
) -> Result<Evidence, ClientError> {
    let Some(value) = listing.value(name) else { return Ok(Evidence::default()) };
    let conflicts = site.fleet.client(host).conflicts(&site.secrets.spaces[space].name, name).await?.items;
    let values = conflicts.iter().flat_map(|conflict| {
        let content =
            |value: &Option<Value>| Content::at(&conflict.pointer, value.as_ref().unwrap_or(&Value::Null));
        conflict.values.iter().map(move |value| (conflict.pointer.clone(), content(&value.value)))
    });
    Ok(Evidence { shown: Some(Content::of(value)), conflicts: values.collect() })
}

pub(super) async fn quarantine(
    site: &Site<'_>,
    host: usize,
    space: usize,
) -> Result<Vec<QuarantineItem>, ClientError> {
    quarantined(&site.fleet.client(host), &site.secrets.spaces[space].name).await
}

pub(super) async fn quarantined(client: &Client, space: &str) -> Result<Vec<QuarantineItem>, ClientError> {
    let mut query = QuarantineQuery::default();
    let mut items = Vec::new();
    loop {
        let page = client.quarantine(space, &query).await?;
        items.extend(page.items);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(items);
        }
    }
}

/// Returns true if the level of a space has risen on a host, so that its writes have stamps.
pub(super) async fn has_stamps(site: &Site<'_>, (host, space): (usize, usize)) -> bool {
    let space = site.fleet.client(host).space(&site.secrets.spaces[space].name).await;
    space.ok().and_then(|space| space.level).is_some_and(|level| Release::of(&level) > Release::PREVIOUS)
}

/// The hashes of a document's latest changes.
pub(super) async fn changes(
    site: &Site<'_>,
    (host, space): (usize, usize),
    name: &str,
) -> Result<Vec<String>, ClientError> {
    let page = site
        .fleet
        .client(host)
        .history(&site.secrets.spaces[space].name, Some(name), &Default::default())
        .await;
    Ok(unless_absent(page)?.into_iter().flat_map(|page| page.items).map(|item| item.writer.change).collect())
}

/// Reads the history of a space on these hosts in turn, until `work` ends. Every read must succeed, also during a prune.
pub(super) async fn history_during<T>(
    site: &Site<'_>,
    (hosts, space): (&[usize], usize),
    work: impl Future<Output = T>,
) -> Result<T, Halt> {
    let is_done = Cell::new(false);
    let working = async {
        let output = work.await;
        is_done.set(true);
        Ok(output)
    };
    // The last read is awaited too, so that one which hangs is a finding.
    let reading = async {
        for &host in hosts.iter().cycle().take_while(|_| !is_done.get()) {
            let page = site
                .fleet
                .client(host)
                .history(&site.secrets.spaces[space].name, None, &Default::default())
                .await;
            page.map_err(|error| Halt::stuck(host, format!("does not list its history: {error}")))?;
            sleep(POLL).await;
        }
        Ok(())
    };
    tokio::try_join!(working, reading).map(|(output, ())| output)
}

/// Turns the answer that a document does not exist into `None`.
pub(super) fn unless_absent<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}
