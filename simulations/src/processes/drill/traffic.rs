//! The background tasks of a drill: play the scheduled writes and network faults, and poll what every process shows.
//!
//! Each write's value contains its number, as in `w12-abc`. A poll reduces a process's documents and conflicts to its
//! view, which the drill's `Ledger` records and checks. The drill counts a write as confirmed once a second node has
//! it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use starling_api::client::WriteOptions;
use starling_api::document::ListQuery;
use starling_api::evidence::QuarantineItem;
use starling_api::member::{Nodes, Wait};
use starling_api::{Client, Heads};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::effects::Outcome;
use super::ledger::Shared;
use super::script::Script;
use super::site::Site;
use crate::checks::properties::recovery::View;
use crate::processes::proxy::Network;
use crate::processes::timeline::Action;
use crate::processes::{SPACE, clients};
use crate::world::founding::document_name;
use crate::world::queue::Time;
use crate::world::workload::{PlannedEdit, PlannedWrite};

/// The pause between two readings of a process. It is also the resolution of the charts.
pub(super) const INTERVAL: Duration = Duration::from_millis(400);
/// The prefix of the documents that are written once.
pub(super) const SALES: &str = "sales/";
/// A write that no other node confirms in this time counts as unconfirmed.
const CONFIRM_TIMEOUT_MS: u64 = 3_000;

/// Plays the writes and network faults at their times.
pub(super) async fn play(
    ledger: Shared,
    schedule: Vec<(Time, Action)>,
    network: Rc<Network>,
    clients: Vec<Rc<Client>>,
    script: Rc<RefCell<Script>>,
) {
    let clock = ledger.borrow().clock;
    let mut handles = BTreeMap::new();
    for (at, action) in schedule {
        clock.sleep_until(at).await;
        ledger.borrow_mut().played.note(&action, clock.now());
        match action {
            Action::Write(write)
                if ledger.borrow().is_paused || ledger.borrow().hosts[write.node].is_in_maintenance => {}
            Action::Write(write) => {
                let bytes = ledger.borrow().value_bytes;
                let names = &ledger.borrow().names.clone();
                let pointer = if let PlannedEdit::Map(field) = write.what {
                    format!("/map/k{field}")
                } else {
                    "/list/-".into()
                };
                let document = document_name(write.document);
                let value = Value::from(write.value(bytes)).to_string();
                script.borrow_mut().add(&[
                    "on",
                    &names[write.node],
                    "set",
                    document.as_str(),
                    &pointer,
                    &value,
                    "--space",
                    SPACE,
                ]);
                spawn_local(edit(Rc::clone(&ledger), Rc::clone(&clients[write.node]), write));
            }
            fault => fault.change_links(&network, &mut handles),
        }
    }
}

async fn edit(ledger: Shared, client: Rc<Client>, write: PlannedWrite) {
    let field = if let PlannedEdit::Map(field) = write.what { Some(field) } else { None };
    let document = document_name(write.document).as_str().to_owned();
    ledger.borrow_mut().begin(write.number, write.node, document.clone(), field);
    let bytes = ledger.borrow().value_bytes;
    if clients::write(&client, &write, bytes).await.is_ok() {
        confirm(&ledger, &client, write.number, document).await;
    }
}

/// Creates a document at the process `node`. No later write builds on it, so nothing keeps it shown but its own right.
pub(super) async fn create(ledger: &Shared, node: usize, site: &Site<'_>) {
    let client = &site.fleet.client(node);
    let number = ledger.borrow_mut().next_number();
    let document = format!("{SALES}{number}");
    let value = format!(r#"{{"sale":"w{number}-"}}"#);
    ledger.borrow_mut().begin(number, node, document.clone(), None);
    site.log(&["on", site.fleet.name(node), "put", &document, &value, "--space", SPACE]);
    if client.put(SPACE, &document, value, &WriteOptions::default()).await.is_ok() {
        confirm(ledger, client, number, document).await;
    }
}

/// Records that a write was acknowledged, and then whether another node confirms it.
async fn confirm(ledger: &Shared, client: &Client, number: u64, document: String) {
    let now = ledger.borrow().clock.now();
    ledger.borrow_mut().writes.entry(number).and_modify(|write| write.acknowledged = Some(now));
    let wait = Wait { doc: Some(document), nodes: Nodes::AtLeast(2), timeout_ms: CONFIRM_TIMEOUT_MS };
    let is_confirmed = client.wait(SPACE, &wait).await.is_ok_and(|waited| waited.holders.len() >= 2);
    ledger.borrow_mut().writes.entry(number).and_modify(|write| write.is_confirmed = is_confirmed);
    if is_confirmed {
        ledger.borrow_mut().effects.outcome(Outcome::WriteConfirmed);
    }
}

/// Records which of the scenario's nodes answer, until the run ends.
pub(super) async fn sample(ledger: Shared) {
    loop {
        sleep(INTERVAL).await;
        let ledger = &mut *ledger.borrow_mut();
        let running = ledger.hosts[..ledger.names.len()].iter().map(|host| host.is_up).collect();
        ledger.samples.push((ledger.clock.now(), running));
    }
}

/// The writes in each document, with the heads at which they were read.
type Documents = BTreeMap<String, (Heads, View)>;

/// Reports what a process shows, until the run ends.
pub(super) async fn observe(ledger: Shared, node: usize, latest: watch::Receiver<Rc<Client>>) {
    let clock = ledger.borrow().clock;
    let mut documents = Documents::new();
    loop {
        let client = Rc::clone(&latest.borrow());
        let began = clock.now();
        let generation = ledger.borrow().hosts[node].generation;
        let view = read(&client, &mut documents).await;
        let has_overdue = ledger.borrow().has_short_grace;
        let hidden = if has_overdue { super::reading::quarantined(&client, SPACE).await.ok() } else { None };
        if ledger.borrow().hosts[node].generation == generation {
            if let Some(hidden) = hidden {
                ledger.borrow_mut().list(node, hidden.iter().flat_map(listed).collect());
            }
            match view {
                Ok(Some(view)) => ledger.borrow_mut().observe(node, view, began),
                Ok(None) => {}
                Err(_) => ledger.borrow_mut().hosts[node].is_up = false,
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Reads the documents that changed since the last call. `None` if one changed between its value and its conflicts.
async fn read(client: &Client, documents: &mut Documents) -> Result<Option<View>, starling_api::ClientError> {
    let mut view = View::new();
    let mut query = ListQuery::default();
    loop {
        let page = client.documents(SPACE, &query).await?;
        for item in page.items.into_iter().filter(|item| !item.name.starts_with(super::busy::LOAD)) {
            if documents.get(&item.name).is_none_or(|(heads, _)| *heads != item.heads) {
                let document = client.document(SPACE, &item.name).await?;
                let conflicts = client.conflicts(SPACE, &item.name).await?;
                if conflicts.heads != document.heads {
                    return Ok(None);
                }
                let hidden = conflicts.items.iter().flat_map(|conflict| &conflict.values);
                let values = hidden.filter_map(|value| value.value.as_ref()).chain([&document.value]);
                documents.insert(item.name.clone(), (document.heads, values.flat_map(numbers).collect()));
            }
            view.extend(&documents[&item.name].1);
        }
        query.after = page.next;
        if query.after.is_none() {
            return Ok(Some(view));
        }
    }
}

/// The numbers of the writes whose values, such as `"w12-abc"`, are in `value`.
pub(super) fn numbers(value: &Value) -> Vec<u64> {
    match value {
        Value::String(text) => {
            Vec::from_iter(text.strip_prefix('w').and_then(|text| text.split_once('-')?.0.parse().ok()))
        }
        Value::Array(items) => items.iter().flat_map(numbers).collect(),
        Value::Object(members) => members.values().flat_map(numbers).collect(),
        _ => Vec::new(),
    }
}

/// The writes whose values an overdue edit holds. Its description goes on to the present values that it clashes with.
pub(super) fn listed(item: &QuarantineItem) -> Vec<u64> {
    let own = item.reason.split(", but ").next().unwrap_or_default();
    own.split('"').flat_map(|text| numbers(&text.into())).collect()
}
