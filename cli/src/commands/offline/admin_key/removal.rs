//! Works out from the signed charter, without trusting the node, what a revocation may remove.

use std::collections::BTreeSet;

use starling_api::charter::Revoke;
use starling_crdt::charter::{Charter, InviteState};
use starling_crdt::id::{AuthorKey, StatementId};

/// The keys that may be revoked and the invites that may be closed.
#[derive(Default)]
pub(crate) struct Removable {
    pub(super) keys: BTreeSet<AuthorKey>,
    pub(super) invites: BTreeSet<StatementId>,
}

impl Removable {
    /// The members and invites that the request names, the members' earlier keys, the invites that they joined by, and
    /// the keys of bootstrap secrets among those invites.
    pub(super) fn of(charter: &Charter, request: &Revoke) -> Self {
        let named = charter.members().chain(charter.former_members()).filter(|member| {
            let (key, name) = (member.key.to_string(), member.name.as_ref().map(|name| name.as_str()));
            request.members.iter().any(|text| name == Some(text) || is_prefix(text, &key))
        });
        let mut keys: BTreeSet<_> = named.flat_map(|member| charter.lineage(member.key)).collect();
        let is_closed = |state: &&InviteState| {
            request.invites.iter().any(|text| is_prefix(text, &state.statement().to_string()))
                || (!request.keep_invites && !state.joined().is_disjoint(&keys))
        };
        let closed: Vec<_> = charter.invites().filter(is_closed).collect();
        let secrets = closed.iter().map(|state| state.invite().invite_key);
        keys.extend(secrets.filter(|key| charter.is_offline_key(*key) && !charter.is_admin(*key)));
        Self { keys, invites: closed.into_iter().map(InviteState::statement).collect() }
    }
}

/// Returns true if `text` is a prefix of `id`. Short names such as `a` or `db` must not match as key prefixes.
fn is_prefix(text: &str, id: &str) -> bool {
    text.len() >= 4 && id.starts_with(&text.to_ascii_lowercase())
}
