//! Requests that list, read, write, patch and delete documents.

use std::time::Duration;

use hyper::{Method, StatusCode, body::Bytes, header};

use super::{
    Client, ClientError,
    exchange::{header_value, to_json},
};
use crate::{
    Heads,
    document::{
        ConflictList, Document, DocumentList, HEADS_HEADER, JSON_PATCH_MEDIA_TYPE, ListQuery,
        MERGE_PATCH_MEDIA_TYPE, Operation, WriteResponse, Written,
    },
    internal::json::Raw,
    member::Nodes,
    route,
};

/// Options for reading a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// Read at these heads or at this time instead of the current view.
    pub at: Option<String>,
    /// Only the value at this pointer.
    pub pointer: Option<String>,
    /// Skip the read if the entity tag still has this value.
    pub unless_etag: Option<String>,
}

/// The result of a conditional read.
#[derive(Clone, Debug, PartialEq)]
pub enum Read {
    /// The document.
    Found(Document),
    /// The given entity tag is still current.
    NotModified,
}

/// Options for writing a document. Preconditions are checked against this node's view only.
///
/// Over TCP, a put or deletion with `if_heads` or `if_absent` is sent as a transaction, which proxies do not repeat. That
/// is not possible with `if_etag`, or with a `base` other than `if_heads`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// The heads a whole-document put was derived from.
    pub base: Option<Heads>,
    /// Write only if these are the current heads.
    pub if_heads: Option<Heads>,
    /// Write only if this is the current entity tag.
    pub if_etag: Option<String>,
    /// Only if the document does not exist. The write loses to concurrent ordinary ones.
    pub if_absent: bool,
    /// Makes the write idempotent: the node remembers its response.
    pub request_id: Option<String>,
    /// Wait until other nodes have the write.
    pub confirm: Option<Confirm>,
}

/// Replication to wait for before a write returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirm {
    /// Number of other nodes that must have the write.
    pub nodes: Nodes,
    /// Maximum wait. After it, the response lists the nodes that have and have not confirmed.
    pub timeout: Duration,
}

/// The form of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// A JSON Merge Patch (RFC 7396).
    Merge,
    /// A JSON Patch (RFC 6902).
    Json,
}

/// A query parameter that is true if it is present.
pub(super) fn flag(name: Option<&str>) -> (&str, Option<&str>) {
    (name.unwrap_or_default(), name.map(|_| "true"))
}

impl Client {
    /// Makes the node record each `set` of this client, alone or in a batch, even if it repeats a list, text, counter
    /// or map. A `set` of a field to a scalar is recorded anyway.
    #[must_use]
    pub fn with_always_set(self) -> Self {
        Self { set_option: self.set_option.or(Some("always")), ..self }
    }

    /// Like [`Self::with_always_set`], and each `set` beats concurrent ordinary writes. Of two such sets, the later wins.
    #[must_use]
    pub fn with_winning_set(self) -> Self {
        Self { set_option: Some("wins"), ..self }
    }

    /// Makes this client's splices and JSON Patches count once beside equal concurrent ones, for a value that is written
    /// in steps. Other patches and operations are then refused.
    #[must_use]
    pub fn with_declarative_edits(self) -> Self {
        Self { declarative_edits: true, ..self }
    }

    fn declarative(&self) -> (&'static str, Option<&'static str>) {
        ("declarative", self.declarative_edits.then_some("true"))
    }

    /// One page of a space's documents.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn documents(&self, space: &str, query: &ListQuery) -> Result<DocumentList, ClientError> {
        let page = self.list(space, &query.clone().into()).await?;
        Ok(DocumentList {
            items: page.items.into_iter().map(|item| item.document).collect(),
            next: page.next,
        })
    }

    /// Reads the current value of a document.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn document(&self, space: &str, name: &str) -> Result<Document, ClientError> {
        match self.read(space, name, &ReadOptions::default()).await? {
            Read::Found(document) => Ok(document),
            Read::NotModified => {
                Err(self.not_understood(304, "no value for an unconditional read".to_owned()))
            }
        }
    }

    /// Reads a document with the given options.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn read(&self, space: &str, name: &str, options: &ReadOptions) -> Result<Read, ClientError> {
        let path = route::with_query(
            &route::document(space, name),
            &[("at", options.at.as_deref()), ("pointer", options.pointer.as_deref())],
        );
        let mut request = self.request(Method::GET, &path)?;
        if let Some(etag) = &options.unless_etag {
            request.headers_mut().insert(header::IF_NONE_MATCH, header_value(etag)?);
        }
        let (status, headers, body) = self.exchange(request).await?;
        if status == StatusCode::NOT_MODIFIED.as_u16() {
            return Ok(Read::NotModified);
        }
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let heads = text(HEADS_HEADER).unwrap_or_default().parse();
        Ok(Read::Found(Document {
            value: self.parse::<crate::internal::json::Plain>(status, &body)?.0,
            heads: heads.map_err(|error| {
                self.not_understood(status, format!("heads that cannot be read: {error}"))
            })?,
            etag: text(header::ETAG.as_str()).map(str::to_owned),
        }))
    }

    /// Writes a whole document, as the JSON text of its value.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn put(
        &self,
        space: &str,
        name: &str,
        json: impl Into<Bytes>,
        options: &WriteOptions,
    ) -> Result<Written, ClientError> {
        Ok(self.save(space, name, json, options).await?.written)
    }

    /// Like [`Self::put`], with the whole response. An editor passes [`WriteResponse::base`] to its next save.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn save(
        &self,
        space: &str,
        name: &str,
        json: impl Into<Bytes>,
        options: &WriteOptions,
    ) -> Result<WriteResponse, ClientError> {
        let json = json.into();
        // A body that is no JSON goes as it is, so that the node says what is wrong with it.
        if self.needs_line(options)
            && let Some(value) = str::from_utf8(&json).ok().and_then(|text| Raw::new(text).ok())
        {
            return self.write_line(space, name, Some(value), options).await;
        }
        let request = self.write_request(Method::PUT, &route::document(space, name), Some(json), options)?;
        self.written(request, options).await
    }

    /// Patches a document: the JSON text of the patch.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn patch(
        &self,
        space: &str,
        name: &str,
        patch: impl Into<Bytes>,
        kind: PatchKind,
        options: &WriteOptions,
    ) -> Result<Written, ClientError> {
        let media_type = match kind {
            PatchKind::Merge => MERGE_PATCH_MEDIA_TYPE,
            PatchKind::Json => JSON_PATCH_MEDIA_TYPE,
        };
        let path = route::with_query(&route::document(space, name), &[self.declarative()]);
        let mut request = self.write_request(Method::PATCH, &path, Some(patch.into()), options)?;
        request.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(media_type));
        self.written(request, options).await
    }

    /// Exports the current document with its history as an Automerge file.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn automerge_file(&self, space: &str, name: &str) -> Result<Bytes, ClientError> {
        let path = route::with_query(&route::document(space, name), &[("format", Some("automerge"))]);
        let request = self.request(Method::GET, &path)?;
        self.exchange(request).await.map(|(_, _, body)| body)
    }

    /// Deletes a document.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn delete(
        &self,
        space: &str,
        name: &str,
        options: &WriteOptions,
    ) -> Result<Written, ClientError> {
        if self.needs_line(options) {
            return Ok(self.write_line(space, name, None, options).await?.written);
        }
        let request = self.write_request(Method::DELETE, &route::document(space, name), None, options)?;
        self.written(request, options).await
    }

    /// Applies one operation to a document.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn operate(
        &self,
        space: &str,
        name: &str,
        operation: &Operation,
        options: &WriteOptions,
    ) -> Result<Written, ClientError> {
        let body = to_json(operation)?;
        let option = self.set_option.filter(|_| matches!(operation, Operation::Set { .. }));
        let path = route::with_query(&route::operations(space, name), &[flag(option), self.declarative()]);
        let request = self.write_request(Method::POST, &path, Some(body), options)?;
        self.written(request, options).await
    }

    /// Lists a document's conflicts: the locations that hold more than one value.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn conflicts(&self, space: &str, name: &str) -> Result<ConflictList, ClientError> {
        self.read_json(&route::conflicts(space, name)).await
    }
}
