//! Authorization: the one place where each service call is checked against the caller's role, spaces and prefix.
//!
//! A [`Service`] keeps its backend private to this module, so a method cannot reach the node without passing
//! `Service::authorize`. This limits what a caller may ask of this node. What the node itself may do in a space is
//! decided by the charter, in the core.

use std::{collections::BTreeMap, sync::Arc};

use starling_api::{Code, Problem, fleet, space::Role};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::Annotation;
use starling_crdt::replica::Refusal;

use super::{
    backend::{
        Backend,
        allowance::{Permits, Resource},
    },
    error::ServiceError,
    host::Host,
    read,
};
use crate::driver::handle::NodeHandle;
use crate::monitoring::logging::LogLevel;
use crate::process::shutdown::Shutdown;

/// A caller's permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    role: Role,
    space: Option<SpaceId>,
    /// A pattern for the names of the spaces.
    spaces: Option<String>,
    /// Empty for all documents.
    prefix: String,
}

impl Scope {
    /// A role on the whole node: readers read, writers also write, admins may do everything.
    #[must_use]
    pub fn new(role: Role) -> Self {
        Self { role, space: None, spaces: None, prefix: String::new() }
    }

    /// Limits the scope to one space.
    #[must_use]
    pub fn in_space(self, space: SpaceId) -> Self {
        Self { space: Some(space), ..self }
    }

    /// Limits the scope to documents whose names start with `prefix`.
    #[must_use]
    pub fn under(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    fn check(&self, role: Role, target: Target<'_>) -> Result<(), ServiceError> {
        if role > self.role {
            return Err(denied(format!(
                "this request needs the {role} role, and the caller has {}",
                self.role
            )));
        }
        let (space, part) = match target {
            Target::Any => return Ok(()),
            Target::Node => (None, Part::Whole),
            Target::Space(space, part) => (Some(space), part),
        };
        if let Some(own) = self.space.filter(|own| Some(*own) != space) {
            return Err(outside_space(own));
        }
        let covered = match part {
            Part::Summary => true,
            Part::Whole => self.prefix.is_empty(),
            Part::Named(name) => name.starts_with(&self.prefix),
        };
        if covered {
            Ok(())
        } else {
            Err(denied(format!("access is limited to documents under {:?}", self.prefix)))
        }
    }
}

fn outside_space(own: SpaceId) -> ServiceError {
    denied(format!("access is limited to space {own}"))
}

fn outside_spaces(pattern: &str) -> ServiceError {
    denied(format!("access is limited to the spaces {pattern:?}"))
}

fn denied(detail: String) -> ServiceError {
    Problem::new(Code::NotAllowed, detail)
        .with_hint("ask the node's operator for a token with wider access")
        .into()
}

/// The resource that a request accesses.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// Nothing that a space or prefix limit protects.
    Any,
    /// The node with all its spaces.
    Node,
    Space(SpaceId, Part<'a>),
}

/// The part of a space that a request accesses.
#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    /// Its name, totals and members, but no document names or values.
    Summary,
    /// One document, or all documents under a prefix.
    Named(&'a str),
    Whole,
}

impl<'a> Part<'a> {
    /// The named document, or the whole space if there is none.
    pub(super) fn of(document: Option<&'a str>) -> Self {
        document.map_or(Self::Whole, Self::Named)
    }
}

/// A node's typed API, scoped to one caller. Clones are cheap and share the node.
#[derive(Clone)]
pub struct Service {
    backend: Backend,
    scope: Arc<Scope>,
}

impl Service {
    pub(crate) fn new(handle: NodeHandle, host: Host) -> Self {
        Self { backend: Backend::new(handle, host), scope: Arc::new(Scope::new(Role::Admin)) }
    }

    /// Returns a service for a caller with limited access. Requires full access.
    pub fn scoped(&self, scope: Scope) -> Result<Self, ServiceError> {
        self.authorize(Role::Admin, Target::Node)?;
        Ok(Self { scope: Arc::new(scope), ..self.clone() })
    }

    /// Returns a service for the holder of a token, valid until the token expires or is revoked.
    pub fn authenticate(&self, secret: &str) -> Result<Self, ServiceError> {
        let found = self.backend.host.tokens.find(secret)?;
        let scope = Scope {
            role: found.token.role,
            space: found.space,
            spaces: found.token.spaces.clone(),
            prefix: found.token.prefix.clone().unwrap_or_default(),
        };
        Ok(Self { backend: self.backend.for_token(found), scope: Arc::new(scope) })
    }

    /// Returns a service that reads what the node has before a space's first sync or after its revocation, where this
    /// one fails with `Code::Joining` or holds back a feed's marker.
    #[must_use]
    pub fn allow_stale(&self) -> Self {
        Self { backend: self.backend.allow_stale(), scope: self.scope.clone() }
    }

    /// Returns a service that keeps no right but reading.
    pub(crate) fn read_only(&self) -> Self {
        Self { scope: Arc::new(Scope { role: Role::Reader, ..Scope::clone(&self.scope) }), ..self.clone() }
    }

    /// Fails until the first sync of a space, or of every space that a pattern selects.
    pub(crate) async fn require_first_sync(&self, text: &str) -> Result<(), ServiceError> {
        let Some((node, _)) = self.authorize_pattern(text, None)? else {
            let (node, space, _) = self.authorize_listing(text, None)?;
            return node.freshness().require_first_sync(space).await;
        };
        for (space, name) in self.visible_spaces()?.iter() {
            if fleet::matches(text, name) {
                node.freshness().require_first_sync(*space).await?;
            }
        }
        Ok(())
    }

    /// Counts a request against the caller's allowance until the permits are dropped.
    pub(crate) fn begin_request(&self) -> Result<Permits, ServiceError> {
        self.backend.take(Resource::Requests)
    }

    /// Adds the name of the caller's token, if it has one.
    pub(super) fn with_token_name(&self, annotation: Annotation) -> Annotation {
        let credential = self.backend.credential.as_ref();
        let named = credential.map(|credential| annotation.clone().with_token(&credential.token.name));
        // Only a token file that was edited by hand can hold an invalid name.
        named.and_then(Result::ok).unwrap_or(annotation)
    }

    /// Fails once the caller's token has expired or been revoked.
    pub(super) fn check_token(&self) -> Result<(), ServiceError> {
        self.backend.check_token()
    }

    /// Completes when the caller's token expires or is revoked. Never completes for a local caller.
    pub(crate) async fn lapsed(&self) {
        self.backend.lapsed().await;
    }

    /// Completes when a stream to this caller must end: the node is stopping, or the token is no longer valid.
    pub(super) async fn ended(&self) {
        let mut stopping = self.stopping();
        tokio::select! {
            () = stopping.requested() => {}
            () = self.lapsed() => {}
        }
    }

    /// Gives access to the node if the caller has `role` on `target`.
    pub(super) fn authorize(&self, role: Role, target: Target<'_>) -> Result<&Backend, ServiceError> {
        self.check_token()?;
        self.scope.check(role, target)?;
        if let Some(pattern) = &self.scope.spaces {
            let is_covered = match target {
                Target::Any => true,
                Target::Node => false,
                Target::Space(id, _) => {
                    self.backend.space_names()?.get(&id).is_some_and(|name| fleet::matches(pattern, name))
                }
            };
            if !is_covered {
                return Err(outside_spaces(pattern));
            }
        }
        if let (Role::Reader, Target::Space(space, Part::Named(_) | Part::Whole)) = (role, target) {
            self.backend.freshness().require_membership(space)?;
        }
        Ok(&self.backend)
    }

    /// Resolves a space name and authorizes a request in that space.
    pub(super) fn authorize_space(
        &self,
        role: Role,
        space: &str,
        part: Part<'_>,
    ) -> Result<(&Backend, SpaceId), ServiceError> {
        let space = self.resolve(space)?;
        Ok((self.authorize(role, Target::Space(space, part))?, space))
    }

    /// Resolves a space and a document name, and authorizes a request on that document.
    pub(super) fn authorize_document(
        &self,
        role: Role,
        space: &str,
        name: &str,
    ) -> Result<(&Backend, SpaceId, DocumentName), ServiceError> {
        let (node, space) = self.authorize_space(role, space, Part::Named(name))?;
        Ok((node, space, read::document_name(name)?))
    }

    /// Authorizes reading many documents. Returns the prefix to use: the caller's own, if that is narrower.
    pub(super) fn authorize_listing(
        &self,
        space: &str,
        prefix: Option<&str>,
    ) -> Result<(&Backend, SpaceId, String), ServiceError> {
        let prefix = self.narrowed(prefix);
        let (node, space) = self.authorize_space(Role::Reader, space, Part::Named(prefix))?;
        read::check_prefix(node.reader(), space, prefix)?;
        Ok((node, space, prefix.to_owned()))
    }

    /// Like [`Self::authorize_listing`] for a pattern, which selects only among the spaces that the caller may read.
    /// Returns `None` if `text` is no pattern, or is the name of such a space.
    pub(super) fn authorize_pattern(
        &self,
        text: &str,
        prefix: Option<&str>,
    ) -> Result<Option<(&Backend, String)>, ServiceError> {
        if !fleet::is_pattern(text) || self.visible_spaces()?.values().any(|name| name == text) {
            return Ok(None);
        }
        let prefix = self.narrowed(prefix);
        starling_api::prefix::check_new(prefix)?;
        // Only the role and the prefix are checked here. A scope without a space accepts any ID, so zeros stand in.
        self.scope.check(
            Role::Reader,
            Target::Space(self.scope.space.unwrap_or(SpaceId([0; 32])), Part::Named(prefix)),
        )?;
        Ok(Some((self.authorize(Role::Reader, Target::Any)?, prefix.to_owned())))
    }

    fn narrowed<'a>(&'a self, prefix: Option<&'a str>) -> &'a str {
        prefix.filter(|asked| !self.scope.prefix.starts_with(asked)).unwrap_or(&self.scope.prefix)
    }

    /// The names of the spaces in the caller's scope.
    fn visible_spaces(&self) -> Result<Arc<BTreeMap<SpaceId, String>>, ServiceError> {
        let all = self.backend.space_names()?;
        if self.scope.space.is_none() && self.scope.spaces.is_none() {
            return Ok(all);
        }
        let visible = all.iter().filter(|(id, name)| self.may_see(**id, name));
        Ok(Arc::new(visible.map(|(id, name)| (*id, name.clone())).collect()))
    }

    /// Returns true if a space is in the caller's scope.
    pub(super) fn may_see(&self, space: SpaceId, name: &str) -> bool {
        self.scope.space.is_none_or(|own| own == space)
            && self.scope.spaces.as_ref().is_none_or(|pattern| fleet::matches(pattern, name))
    }

    /// Resolves a space name or ID. A caller limited to some spaces does not learn which others exist.
    fn resolve(&self, text: &str) -> Result<SpaceId, ServiceError> {
        if let Ok(id) = text.parse() {
            return Ok(id);
        }
        read::find_space(&*self.visible_spaces()?, text).map_err(|error| {
            match (self.scope.space, &self.scope.spaces) {
                (Some(own), _) => outside_space(own),
                (None, Some(pattern))
                    if !fleet::matches(pattern, text) && error.code() == Code::UnknownSpace =>
                {
                    outside_spaces(pattern)
                }
                (None, _) => error,
            }
        })
    }

    /// Records durably that the space needs a first sync. Call before joining a space at startup.
    pub(crate) fn expect_first_sync(
        &self,
        space: SpaceId,
    ) -> Result<starling_crdt::replica::AwaitedSync, Refusal> {
        self.backend.freshness().expect_ticket(space).map_err(Refusal::Store)
    }

    /// Signals that the node is stopping.
    pub(crate) fn stopping(&self) -> Shutdown {
        self.backend.host.stopping.clone()
    }

    /// Lets callers read and change the log filter. A process has one logger, so the first call wins.
    pub(crate) fn expose_log_level(&self, level: LogLevel) {
        self.backend.host.log_level.get_or_init(|| level);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_limits_role_space_and_prefix() {
        let own = SpaceId([1; 32]);
        let other = SpaceId([2; 32]);
        let scope = Scope::new(Role::Writer).in_space(own).under("tmp/");
        let cases = [
            (Role::Writer, Target::Space(own, Part::Named("tmp/a")), true),
            (Role::Reader, Target::Space(own, Part::Summary), true),
            (Role::Reader, Target::Any, true),
            (Role::Admin, Target::Space(own, Part::Named("tmp/a")), false),
            (Role::Reader, Target::Space(own, Part::Named("tmp")), false),
            (Role::Reader, Target::Space(own, Part::Whole), false),
            (Role::Reader, Target::Space(other, Part::Summary), false),
            (Role::Reader, Target::Node, false),
        ];
        for (row, (role, target, allowed)) in cases.into_iter().enumerate() {
            assert_eq!(scope.check(role, target).is_ok(), allowed, "row {row}");
            assert!(Scope::new(Role::Admin).check(role, target).is_ok(), "row {row}");
        }
    }

    #[test]
    fn a_limited_caller_cannot_widen_its_scope() {
        let limited = Service::hanging().0.scoped(Scope::new(Role::Admin).under("a")).expect("full access");
        assert!(limited.scoped(Scope::new(Role::Admin)).is_err());
    }
}
