//! `get`, `ls` and `status` on a stopped node.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use starling_api::space::Space;
use starling_api::status::StoreStatus;
use starling_api::{ExitCode as Exit, Position};
use starling_crdt::view::ReadFault;
use starling_node::inspect::Inspector;
use starling_node::node::bytes_on_disk;
use starling_node::service::ServiceError;
use starling_node::service::read::{self, Selection};

use super::stopped::StoppedNode;
use super::{id, store_path};
use crate::args::Global;
use crate::commands::get::{self, GetArgs};
use crate::commands::ls::{LsArgs, Printer};
use crate::commands::status;
use crate::failure::{Failure, Outcome};
use crate::output::{Output, hint, note};

/// The status of a stopped node. Shared fields have the same form as in a running node's status.
#[derive(Serialize)]
pub(crate) struct StoppedStatus {
    /// Always false. Distinguishes this from a running node's status.
    pub(crate) running: bool,
    /// Version of this program.
    pub(crate) version: &'static str,
    /// Public key, hex; absent before the first start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// The libp2p peer ID of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) peer_id: Option<String>,
    /// The spaces in the store.
    pub(crate) spaces: Vec<Space>,
    /// The store's size and position.
    pub(crate) store: StoreStatus,
}

/// `starling get` on a stopped node.
pub(crate) fn get(global: &Global, directory: &Path, args: &GetArgs, out: &mut Output) -> Outcome {
    let node = open(directory)?;
    let space = node.space(global.space.as_deref())?;
    let name = read::document_name(&args.doc)?;
    let selection = Selection::parse(args.at.as_deref(), args.pointer.as_deref())?;
    let mut inspector = Inspector::new(&node.reader, space, BTreeMap::new());
    let found = read::get(&mut inspector, &name, &selection);
    for (name, poison) in inspector.take_unbuilt() {
        hint(&format!("{} changes of {name} could not be applied and are not shown", poison.len()));
    }
    get::print(args, &found?.to_document()?, out)?;
    Ok(Exit::Done)
}

/// `starling ls` on a stopped node.
pub(crate) fn ls(global: &Global, directory: &Path, args: &LsArgs, out: &mut Output) -> Outcome {
    let node = open(directory)?;
    let space = node.space(global.space.as_deref())?;
    let mut printer = Printer::new(args);
    let (mut query, mut left) = (args.query(), args.limit.unwrap_or(u64::MAX));
    while left > 0 {
        query.limit = u32::try_from(left).ok();
        let page = read::list(&node.reader, space, &query)?;
        left = left.saturating_sub(page.items.len() as u64);
        printer.page(page.items, out)?;
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    printer.end(Some(&Position(node.position.clone())), out)?;
    Ok(Exit::Done)
}

/// `starling status` on a stopped node.
pub(crate) fn status(directory: &Path, out: &mut Output) -> Outcome {
    let node = open(directory)?;
    let identity = id::known(directory)?;
    let bytes = store_path(directory)
        .metadata()
        .map_err(|error| Failure::failed("cannot determine the store's size").caused_by(&error))?;
    let status = StoppedStatus {
        running: false,
        version: env!("CARGO_PKG_VERSION"),
        key: identity.map(|key| key.to_string()),
        peer_id: identity.map(|key| id::peer_id(&key)),
        spaces: node.reports(identity)?,
        store: StoreStatus {
            bytes: bytes_on_disk(&bytes),
            room: None,
            grown: None,
            position: Position(node.position.clone()),
        },
    };
    status::print_stopped(&status, out)?;
    Ok(Exit::Done)
}

pub(super) fn open(directory: &Path) -> Result<StoppedNode, Failure> {
    let node = StoppedNode::open(directory)?;
    // Print this for scripts too, because the data may be stale.
    note("the node is not running; reading from its store");
    Ok(node)
}

pub(super) fn fault(fault: ReadFault) -> Failure {
    ServiceError::from(fault).into()
}
