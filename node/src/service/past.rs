//! Service methods for history, blame, diffs, conflicts, quarantine and forks.
//!
//! They authorize the call and look up the members' names. `crate::inspect` does the reading.

use std::collections::BTreeMap;

use starling_api::{
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
    space::Role,
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, SpaceId};

use super::{
    Service, ServiceError, access::Part, backend::Backend, backend::turns::ReadTarget, read::document_name,
    roster::Roster,
};

impl Service {
    /// One page of the changes to a document, or in the space, with their annotations.
    pub async fn history(
        &self,
        space: &str,
        name: Option<&str>,
        mut query: HistoryQuery,
    ) -> Result<HistoryPage, ServiceError> {
        if name.is_none() && query.prefix.is_some() {
            query.prefix = Some(self.authorize_listing(space, query.prefix.as_deref())?.2);
        }
        let (node, space) =
            self.authorize_space(Role::Reader, space, Part::of(name.or(query.prefix.as_deref())))?;
        if name.is_none() {
            node.freshness().require_first_sync(space).await?;
        }
        let name = name.map(document_name).transpose()?;
        let target = ReadTarget::Historical(space, name.clone());
        let roster = Roster::load(node, space).await?;
        query.author = query.author.map(|text| roster.prefer_live(text));
        node.inspect(target, roster.names(), move |inspector| inspector.history(name.as_ref(), &query)).await
    }

    /// The author of each value of a document.
    pub async fn blame(&self, space: &str, name: &str, query: BlameQuery) -> Result<BlamePage, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        node.inspect(target, member_names(node, space).await?, move |inspector| {
            inspector.blame(&name, &query)
        })
        .await
    }

    /// The difference between two versions of a document.
    pub async fn diff(&self, space: &str, name: &str, query: DiffQuery) -> Result<Diff, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        node.inspect(target, BTreeMap::new(), move |inspector| inspector.diff(&name, &query)).await
    }

    /// The concurrent values in a document.
    pub async fn conflicts(&self, space: &str, name: &str) -> Result<ConflictList, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = (space, Some(name.clone()));
        let names = member_names(node, space).await?;
        node.inspect(target, names, move |inspector| inspector.conflicts(&name)).await
    }

    /// One page of the conflicts in the documents that the caller may read, and of those that break a rule.
    pub async fn space_conflicts(
        &self,
        space: &str,
        query: ConflictsQuery,
    ) -> Result<ConflictsPage, ServiceError> {
        let (node, space, prefix) = self.authorize_listing(space, query.prefix.as_deref())?;
        node.freshness().require_first_sync(space).await?;
        let query = ConflictsQuery { prefix: Some(prefix), ..query };
        let names = member_names(node, space).await?;
        let asked = query.clone();
        let mut page =
            node.inspect((space, None), names, move |inspector| inspector.space_conflicts(&asked)).await?;
        page.broken_rules = node.rules.broken.page(space, &query, page.next.as_deref());
        Ok(page)
    }

    /// One page of quarantined changes.
    pub async fn quarantine(
        &self,
        space: &str,
        query: QuarantineQuery,
    ) -> Result<QuarantinePage, ServiceError> {
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::Whole)?;
        let names = member_names(node, space).await?;
        node.inspect((space, None), names, move |inspector| inspector.quarantine(&query)).await
    }

    /// One page of proven forks.
    pub async fn forks(&self, space: &str, query: ForksQuery) -> Result<ForksPage, ServiceError> {
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::Whole)?;
        let names = member_names(node, space).await?;
        node.inspect((space, None), names, move |inspector| inspector.forks(&query)).await
    }

    /// The heads that `at` names in a document: full hashes, prefixes of hashes, or a time.
    pub async fn heads_at(
        &self,
        space: &str,
        name: &str,
        at: String,
    ) -> Result<Vec<ChangeHash>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        node.inspect(target, BTreeMap::new(), move |inspector| inspector.heads(&name, &at)).await
    }
}

async fn member_names(node: &Backend, space: SpaceId) -> Result<BTreeMap<AuthorKey, String>, ServiceError> {
    Ok(Roster::load(node, space).await?.names())
}
