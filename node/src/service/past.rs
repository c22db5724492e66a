//! Service methods for history, blame, diffs, conflicts, quarantine and forks.
//!
//! They authorize the call and look up the members' names. `crate::inspect` does the reading.

use std::collections::BTreeMap;

use starling_api::{
    changes::{ChangesPage, ChangesQuery},
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, FullBlamePage, HistoryPage,
        HistoryQuery, WithWins,
    },
    space::Role,
};
use starling_crdt::id::{AuthorKey, ChangeHash, SpaceId};

use super::{
    Service, ServiceError, access::Part, backend::Backend, backend::turns::ReadTarget, read::document_name,
    report, roster::Roster,
};

impl Service {
    /// One page of a document's changes.
    pub async fn history(
        &self,
        space: &str,
        name: &str,
        query: HistoryQuery,
    ) -> Result<HistoryPage, ServiceError> {
        self.changes(space, Some(name), query.into()).await.map(HistoryPage::from)
    }

    /// One page of the changes in a space.
    pub async fn space_history(&self, space: &str, query: HistoryQuery) -> Result<HistoryPage, ServiceError> {
        self.changes(space, None, query.into()).await.map(HistoryPage::from)
    }

    /// One page of the changes to a document, or in the space, with their annotations.
    pub async fn changes(
        &self,
        space: &str,
        name: Option<&str>,
        mut query: ChangesQuery,
    ) -> Result<ChangesPage, ServiceError> {
        if name.is_none() && query.prefix.is_some() {
            query.prefix = Some(self.authorize_listing(space, query.prefix.as_deref())?.2);
        }
        let (node, space) =
            self.authorize_space(Role::Reader, space, Part::of(name.or(query.prefix.as_deref())))?;
        let name = name.map(document_name).transpose()?;
        let target = ReadTarget::Historical(space, name.clone());
        let roster = Roster::load(node, space).await?;
        query.author = query.author.map(|text| roster.prefer_live(text));
        node.inspect(target, roster.names(), move |inspector| inspector.changes(name.as_ref(), &query)).await
    }

    /// The author of each value of a document.
    pub async fn blame(&self, space: &str, name: &str, query: BlameQuery) -> Result<BlamePage, ServiceError> {
        self.full_blame(space, name, query).await.map(|full| full.page)
    }

    /// Like [`Service::blame`], and names the changes whose authors are only attested.
    pub async fn full_blame(
        &self,
        space: &str,
        name: &str,
        query: BlameQuery,
    ) -> Result<FullBlamePage, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        node.inspect(target, member_names(node, space).await?, move |inspector| {
            inspector.full_blame(&name, &query)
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
        Ok(self.full_conflicts(space, name).await?.conflicts)
    }

    pub(crate) async fn full_conflicts(
        &self,
        space: &str,
        name: &str,
    ) -> Result<WithWins<ConflictList>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = (space, Some(name.clone()));
        let names = member_names(node, space).await?;
        let WithWins { conflicts: (items, heads), wins, .. } =
            node.inspect(target, names, move |inspector| inspector.full_conflicts(&name)).await?;
        let mut list = WithWins::from(ConflictList { heads: report::heads(&heads), items });
        list.wins = wins;
        Ok(list)
    }

    /// One page of the conflicts in the documents that the caller may read.
    pub async fn space_conflicts(
        &self,
        space: &str,
        query: ConflictsQuery,
    ) -> Result<ConflictsPage, ServiceError> {
        Ok(self.full_space_conflicts(space, query).await?.conflicts)
    }

    pub(crate) async fn full_space_conflicts(
        &self,
        space: &str,
        query: ConflictsQuery,
    ) -> Result<WithWins<ConflictsPage>, ServiceError> {
        let (node, space, prefix) = self.authorize_listing(space, query.prefix.as_deref())?;
        let query = ConflictsQuery { prefix: Some(prefix), ..query };
        let names = member_names(node, space).await?;
        node.inspect((space, None), names, move |inspector| inspector.full_space_conflicts(&query)).await
    }

    /// One page of quarantined changes.
    pub async fn quarantine(
        &self,
        space: &str,
        query: QuarantineQuery,
    ) -> Result<QuarantinePage, ServiceError> {
        let (node, space) = self.authorize_space(Role::Reader, space, Part::Whole)?;
        let names = member_names(node, space).await?;
        node.inspect((space, None), names, move |inspector| inspector.quarantine(&query)).await
    }

    /// One page of proven forks.
    pub async fn forks(&self, space: &str, query: ForksQuery) -> Result<ForksPage, ServiceError> {
        let (node, space) = self.authorize_space(Role::Reader, space, Part::Whole)?;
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
