//! Puts, reads and removes expiring entries: values with a TTL and no history.
//!
//! They share their names with documents, and a stored document hides an entry.
//!
//! Several processes may refresh one entry through this node, and `holders` arbitrates between them.

mod allowance;
mod holders;
pub(super) mod saving;

use std::{sync::Arc, time::Duration};

use starling_api::{Code, Heads, Problem, document::Written, space::Role};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::protocol::entry::{Entry, EntryError, Put};
use starling_crdt::replica::{LocalRequest, Write};
use starling_crdt::view::ReadFault;

use super::{Service, ServiceError, backend::Backend, dot_segments, read, refused, report};
pub(super) use allowance::EntryAllowances;
pub(super) use holders::Holders;

impl Service {
    /// Creates or refreshes this node's expiring entry. A TTL of zero removes it.
    pub async fn put_entry(
        &self,
        space: &str,
        name: &str,
        value: &Json,
        ttl: Duration,
    ) -> Result<Written, ServiceError> {
        self.put_entry_as(None, space, name, value, ttl).await
    }

    /// Like [`Self::put_entry`]. With a holder, the put changes nothing if the entry belongs to another process.
    pub(crate) async fn put_entry_as(
        &self,
        holder: Option<u64>,
        space: &str,
        name: &str,
        value: &Json,
        ttl: Duration,
    ) -> Result<Written, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Writer, space, name)?;
        if name.has_dot_segment() {
            return Err(dot_segments::refusal(&name));
        }
        let put = Put::new(name.clone(), value, ttl)?;
        if !ttl.is_zero() && node.is_stored(space, &name)? {
            let detail = format!("{name:?} is a stored document, and an expiring entry cannot replace it");
            let hint = "choose another name, or delete the document first";
            return Err(Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into());
        }
        if !ttl.is_zero()
            && let Some(rules) = node.validator(space, std::slice::from_ref(&name)).await?
            && let Some(violation) = rules.violation(&name, value, None)
        {
            return Err(starling_api::filter::rules::refusal(violation).into());
        }
        // A process that ends removes only what is still its own. This node's own entry goes even if another hides it.
        let allowed =
            if ttl.is_zero() && holder.is_none() { node.check_removal(space, &name) } else { Ok(()) };
        let shown = || node.handle.entries().get(space, name.as_str()).map(|entry| entry.value.clone());
        let before = shown();
        if holder.is_none_or(|holder| node.admit_holder(holder, space, &name, value, ttl)) {
            node.put_entry(space, &name, put, ttl).await?;
        }
        let after = shown();
        if ttl.is_zero() && before.is_some() {
            saving::save_removal(node).await;
        }
        allowed?;
        Ok(Written {
            heads: Heads::default(),
            position: report::position(read::position(node.reader())?),
            changed: before != after,
            created: before.is_none() && after.is_some(),
            value: None,
            confirmed: None,
        })
    }

    /// Removes this node's expiring entry. Returns `None` if there is no entry of this name, or a document hides it.
    /// Fails if the visible entry belongs to another node.
    pub async fn remove_entry(&self, space: &str, name: &str) -> Result<Option<Written>, ServiceError> {
        let (node, id, document) = self.authorize_document(Role::Writer, space, name)?;
        if node.visible_entry(id, &document)?.is_none() {
            return Ok(None);
        }
        self.put_entry(space, name, &Json::Map(Default::default()), Duration::ZERO).await.map(Some)
    }

    /// Reads an expiring entry, or the part at `pointer`. Returns `None` if there is no entry of this name, or a
    /// document hides it.
    pub fn entry(
        &self,
        space: &str,
        name: &str,
        pointer: Option<&Pointer>,
    ) -> Result<Option<Json>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let Some(entry) = node.visible_entry(space, &name)? else { return Ok(None) };
        let whole = Json::parse(&entry.value).map_err(|error| refused(Code::Internal, error.to_string()))?;
        let Some(pointer) = pointer else { return Ok(Some(whole)) };
        let part = pointer.steps().iter().try_fold(whole, |value, step| match value {
            Json::Map(mut fields) => fields.remove(step),
            Json::List(items) => items.into_iter().nth(step.parse().ok()?),
            _ => None,
        });
        part.map(Some).ok_or_else(|| refused(Code::UnknownPointer, format!("no value at {pointer}")))
    }
}

impl Backend {
    /// Refuses the removal of another node's entry.
    fn check_removal(&self, space: SpaceId, name: &DocumentName) -> Result<(), ServiceError> {
        let Some(entry) = self.visible_entry(space, name)?.filter(|entry| entry.author != self.key()) else {
            return Ok(());
        };
        let detail = format!("{name:?} is an expiring entry of node {}", report::short_key(entry.author));
        let hint = "remove it on that node, or stop refreshing it there";
        Err(Problem::new(Code::NotAllowed, detail).with_hint(hint).into())
    }

    /// Refuses a write to a part of an entry. It would create a document with only that part, which hides the entry for good.
    pub(super) fn check_not_entry(&self, write: &Write) -> Result<(), ServiceError> {
        let Write { space, document: name, edit, .. } = write;
        match edit {
            Edit::Put { .. } | Edit::Revert { .. } => Ok(()),
            Edit::Remove => self.check_removal(*space, name),
            _ if self.visible_entry(*space, name)?.is_none() => Ok(()),
            _ => {
                let detail = format!("{name:?} is an expiring entry, which cannot be changed in part");
                let hint = "put its whole value with a TTL on the node that has it";
                Err(Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into())
            }
        }
    }

    async fn put_entry(
        &self,
        space: SpaceId,
        name: &DocumentName,
        put: Put,
        ttl: Duration,
    ) -> Result<(), ServiceError> {
        if let Some(credential) = &self.credential {
            // An unknown space must not get a usage record.
            self.reader().space(space)?;
            self.entry_allowances.charge(
                credential,
                space,
                name,
                ttl,
                self.handle.clock().now().monotonic,
            )?;
        }
        self.request(LocalRequest::PutEntry { space, put }).await.map(drop).inspect_err(|_| {
            if self.credential.is_some() {
                self.entry_allowances.refund(space, name);
            }
        })
    }

    /// Returns true unless the put would overwrite or remove the entry of another process on this node.
    fn admit_holder(
        &self,
        holder: u64,
        space: SpaceId,
        name: &DocumentName,
        value: &Json,
        ttl: Duration,
    ) -> bool {
        let shown = self.handle.entries().get(space, name.as_str());
        let is_another_value =
            shown.as_ref().is_some_and(|entry| entry.author == self.key() && entry.value != value.to_text());
        if ttl.is_zero() && is_another_value {
            return false;
        }
        let now = self.handle.clock().now().monotonic;
        self.entry_holders.admit((space, name.clone()), holder, ttl, now) || shown.is_none()
    }

    /// The live entry of this name, unless a document hides it.
    pub(super) fn visible_entry(
        &self,
        space: SpaceId,
        name: &DocumentName,
    ) -> Result<Option<Arc<Entry>>, ServiceError> {
        match self.handle.entries().get(space, name.as_str()) {
            Some(entry) if !self.is_stored(space, name)? => Ok(Some(entry)),
            _ => Ok(None),
        }
    }

    pub(super) fn is_stored(&self, space: SpaceId, name: &DocumentName) -> Result<bool, ServiceError> {
        match self.reader().document(space, name) {
            Ok(record) => Ok(!record.deleted),
            Err(ReadFault::UnknownDocument(_)) => Ok(false),
            Err(fault) => Err(fault.into()),
        }
    }
}

impl From<EntryError> for ServiceError {
    fn from(error: EntryError) -> Self {
        let detail = error.to_string();
        match error {
            EntryError::TooLarge(_) => Problem::new(Code::ChangeTooLarge, detail)
                .with_hint("store the large part in a document, and name that in the entry")
                .into(),
            EntryError::NotAnObject => refused(Code::RootNotObject, detail),
            _ => refused(Code::BadRequest, detail),
        }
    }
}
