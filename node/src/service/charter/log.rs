//! Lists a space's membership log and its invites, in a form that people can read.
//!
//! The log omits frontier parts, because they only list the changes that a removal accepts.

use std::sync::Arc;

use starling_api::{
    charter::{CharterEntry, CharterPage, CharterQuery, InviteItem, InviteList},
    duration::exact,
    space::Role,
};
use starling_crdt::admin::first_seen;
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::StatementBody;
use starling_crdt::charter::{Charter, InviteState, Prefix, RetentionPolicy, VerifiedStatement};

use super::removal::find_statement;
use crate::service::{Service, ServiceError, access::Part, limits::PAGE_ITEMS_MAX, report, roster::Roster};

impl Service {
    /// One page of the membership log.
    pub async fn charter(&self, space: &str, query: CharterQuery) -> Result<CharterPage, ServiceError> {
        let (charter, roster, _) = self.load_charter(space).await?;
        let after = query.after.map(|text| find_statement(charter.ids(), "statement", &text)).transpose()?;
        let log = charter.log();
        let start = log.iter().position(|statement| Some(statement.id()) == after).map_or(0, |at| at + 1);
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::Whole)?;
        let seen = node.run_blocking(move |reader| -> Result<_, ServiceError> {
            Ok(first_seen(reader.store(), reader.space(space)?.index)?)
        });
        let seen = seen.await??;
        let mut entries = log[start..].iter().filter_map(|statement| {
            let mut entry = entry(&charter, &roster, statement)?;
            entry.first_seen = seen.get(&statement.id()).and_then(|seen| report::time(seen.time));
            Some(entry)
        });
        let mut page = CharterPage::default();
        page.items.extend(after.is_none().then(|| creation(&charter, &roster)));
        page.items.extend(entries.by_ref().take(PAGE_ITEMS_MAX));
        page.next = entries.next().and(page.items.last()).map(|last| last.statement.clone());
        Ok(page)
    }

    /// Every invite of a space, oldest first.
    pub async fn invites(&self, space: &str) -> Result<InviteList, ServiceError> {
        let (charter, roster, now) = self.load_charter(space).await?;
        let invites = charter.log().into_iter().filter_map(|statement| charter.invite(statement.id()));
        let mut list = InviteList::default();
        list.items = invites.map(|state| invite(state, &roster, now)).collect();
        Ok(list)
    }

    async fn load_charter(&self, space: &str) -> Result<(Arc<Charter>, Roster, WallTime), ServiceError> {
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::Whole)?;
        Ok((node.charter(space).await?, Roster::load(node, space).await?, node.handle.clock().now().wall))
    }
}

fn signed_by(
    roster: &Roster,
    issuer: AuthorKey,
    time: WallTime,
    kind: &str,
    summary: String,
) -> CharterEntry {
    let mut entry = CharterEntry::default();
    let issuer = roster.holder(issuer);
    entry.issuer = issuer.key;
    entry.issuer_name = issuer.name;
    entry.claimed_time = report::time(time);
    entry.kind = kind.to_owned();
    entry.summary = summary;
    entry
}

fn creation(charter: &Charter, roster: &Roster) -> CharterEntry {
    let genesis = charter.genesis();
    let founders: Vec<_> = genesis.founders().iter().map(|key| display_name(charter, roster, *key)).collect();
    let summary = format!("created {} with admin {}", genesis.name().as_str(), founders.join(", "));
    let mut entry = signed_by(roster, genesis.founders()[0], genesis.time(), "create", summary);
    entry.statement = charter.space().to_string();
    entry.stands = true;
    entry
}

/// Describes a statement for the log. Returns `None` for a frontier part.
fn entry(charter: &Charter, roster: &Roster, statement: &VerifiedStatement) -> Option<CharterEntry> {
    let who = |key| display_name(charter, roster, key);
    let under = |prefix: &Option<Prefix>| {
        prefix.as_ref().map_or_else(String::new, |prefix| format!(" under {prefix}"))
    };
    let (kind, member, summary) = match &statement.body {
        StatementBody::Revoke(revoke) => {
            ("revoke", Some(revoke.member), format!("revoked {}{}", who(revoke.member), under(&revoke.scope)))
        }
        StatementBody::Succession(next) => (
            "rotate",
            Some(next.successor),
            format!("rotated key {:.8} to {:.8}", statement.issuer, next.successor),
        ),

        StatementBody::Grant(grant) => (
            "grant",
            Some(grant.member),
            format!("granted {}{} to {}", grant.role, under(&grant.prefix), who(grant.member)),
        ),
        StatementBody::Invite(invite) => {
            let is_overrun = charter.invite(statement.id()).is_some_and(InviteState::is_overrun);
            let overrun = if is_overrun { " (more joined than allowed)" } else { "" };
            ("invite", None, format!("invited {}s{}{overrun}", invite.role, under(&invite.prefix)))
        }
        StatementBody::CloseInvite(close) => ("close", None, format!("closed invite {:.12}", close.invite)),
        StatementBody::Join(join) => {
            let name = join.name.as_str();
            (
                "join",
                Some(join.member),
                format!("admitted {name} ({:.8}) by invite {:.12}", join.member, join.invite),
            )
        }
        StatementBody::Retention(policy) => ("retention", None, describe_policy(policy, who)),
        StatementBody::ErasureRequest(_) => {
            ("erase", None, "asked to erase the history of documents".to_owned())
        }
        StatementBody::Erasure(_) => ("erase", None, "erased the history of documents".to_owned()),
        StatementBody::AcceptBaseline(_) => {
            ("accept", None, "accepted the last prune, so that it outlasts its keeper".to_owned())
        }
        body if body.raises_release_min() && charter.release_min() == Release::CURRENT => {
            ("level", None, format!("raised the level to {}", Release::CURRENT))
        }
        // Frontier parts have no effect of their own.
        _ => return None,
    };
    let mut entry = signed_by(roster, statement.issuer, statement.time, kind, summary);
    entry.statement = statement.id().to_string();
    entry.stands = charter.stands(statement.id());
    entry.member = member.map(|key| roster.holder(key));
    Some(entry)
}

fn describe_policy(policy: &RetentionPolicy, who: impl Fn(AuthorKey) -> String) -> String {
    let keepers = Vec::from_iter(policy.keepers().iter().copied().map(who)).join(", ");
    if keepers.is_empty() {
        return "turned retention off".to_owned();
    }
    let rules = policy.expiry().map(|(prefix, age)| format!("; {prefix} expires after {}", exact(age)));
    let period = policy.period().map_or_else(|| "off".to_owned(), exact);
    let grace = exact(policy.grace());
    let rules = String::from_iter(rules);
    format!("set retention to {period}, grace {grace}, kept by {keepers}{rules}")
}

/// Names a key. An offline key runs no node, so it is shown as a bootstrap secret or as an admin key.
fn display_name(charter: &Charter, roster: &Roster, key: AuthorKey) -> String {
    let name = match charter.is_offline_key(key) {
        true => match charter.invites().find(|state| state.invite().invite_key == key) {
            Some(secret) => format!("(bootstrap secret {:.8})", secret.statement().to_string()),
            None => "(admin key)".to_owned(),
        },
        false => roster.holder(key).name,
    };
    format!("{name} ({key:.8})")
}

fn invite(state: &InviteState, roster: &Roster, now: WallTime) -> InviteItem {
    let mut item = InviteItem::default();
    let invite = state.invite();
    let issuer = roster.holder(state.issuer());
    let states =
        [(state.is_closed(), "closed"), (state.is_used_up(), "used-up"), (state.is_expired(now), "expired")];
    item.state = states.iter().find(|(holds, _)| *holds).map_or("open", |(_, word)| word).to_owned();
    item.invite = state.statement().to_string();
    item.issuer = issuer.key;
    item.issuer_name = issuer.name;
    item.role = invite.role.to_string();
    item.prefix = invite.prefix.as_ref().map(ToString::to_string);
    item.created = report::time(state.time());
    item.expires = invite.expires.and_then(report::time);
    item.uses = invite.uses;
    item.joined = roster.holders(state.joined());
    item
}
