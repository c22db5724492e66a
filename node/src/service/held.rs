//! Answers which members have had a document, and how many documents no other host is known to have.

use starling_api::{Code, member::MemberQuery, space::Role, status::Unconfirmed};
use starling_crdt::base::id::SpaceId;
use starling_crdt::view::{ReadFault, Reader};
use starling_crdt::view::{count_unconfirmed, last_commit_under};

use super::{
    Service, ServiceError,
    access::{Part, Target},
    read, refused,
};

/// Most unconfirmed documents that are counted in a space.
const COUNTED_MAX: usize = 10_000;

/// Counts the documents that a member which held `commit` may lack.
pub(crate) fn unconfirmed(reader: &Reader, space: SpaceId, commit: u64) -> Result<Unconfirmed, ReadFault> {
    let count = count_unconfirmed(reader, space, commit, COUNTED_MAX + 1)?;
    let mut unconfirmed = Unconfirmed::default();
    unconfirmed.documents = count.min(COUNTED_MAX) as u64;
    unconfirmed.is_partial = count > COUNTED_MAX;
    Ok(unconfirmed)
}

impl Service {
    /// The commit that a member must have held to have what a query names, if it names anything.
    pub(super) async fn required_commit(
        &self,
        space: SpaceId,
        query: &MemberQuery,
    ) -> Result<Option<u64>, ServiceError> {
        let authorize = |name| self.authorize(Role::Reader, Target::Space(space, Part::Named(name)));
        match (&query.has, &query.has_prefix) {
            (None, None) => Ok(None),
            (Some(doc), None) => {
                let (node, name) = (authorize(doc)?, read::document_name(doc)?);
                Ok(Some(node.run_blocking(move |reader| reader.document(space, &name)).await??.commit))
            }
            (None, Some(prefix)) => {
                let wanted = prefix.clone();
                let last =
                    authorize(prefix)?.run_blocking(move |reader| last_commit_under(reader, space, &wanted));
                let unknown =
                    || refused(Code::UnknownDocument, format!("no document's name starts with {prefix:?}"));
                last.await??.map(Some).ok_or_else(unknown)
            }
            (Some(_), Some(_)) => Err(refused(Code::BadRequest, "give only one of has and has_prefix")),
        }
    }
}
