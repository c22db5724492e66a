//! The `--admin-key` option: signs charter statements with an offline admin key that the node never sees.
//!
//! The node prepares the unsigned statements (drafts). It may be compromised, so only drafts that match the user's
//! request are signed.

mod removal;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use starling_api::charter::{CharterChange, Grant, Revoke, Statements, Submitted};
use starling_api::internal::secrets::{is_secret, shown_path};
use starling_api::retention::{Erase, SetRetention};
use starling_api::space::{CreateInvite, Invite};
use starling_api::{Code, Problem, prefix};
use starling_crdt::admin::Erased;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{Charter, Draft, RetentionPolicy, Right, StatementBody, VerifiedStatement};
use starling_node::bootstrap::Issuer;
use starling_node::identity;
use starling_node::service::{requested_policy, requested_right};

use self::removal::{Removable, is_named};
use crate::remote::connect::Session;
use crate::terminal::failure::Failure;
use crate::terminal::input;

/// Statements per request. This many of the largest statements fit the body limit.
const REQUEST_STATEMENTS: usize = 64;
const PIPED_KEY_BYTES_MAX: u64 = 64 * 1024;

#[derive(Debug, Clone, Args)]
pub(crate) struct AdminKeyArgs {
    /// Sign with the admin key in this file (`-`: standard input) instead of the node's key. The key is not sent to the node.
    #[arg(long, value_name = "FILE")]
    admin_key: Option<PathBuf>,
}

pub(crate) struct AdminKey(pub(crate) Identity);

/// The change that the user requested. The node may be compromised, so nothing else is signed.
#[derive(Clone, Copy)]
pub(crate) enum Intent<'a> {
    /// The keys that may be revoked and the invites that may be closed.
    Remove(&'a Removable),
    Grant(AuthorKey, &'a Right),
    /// The dismissal of a warning by `starling dismiss`, which is recorded in `Frontier` statements.
    Dismiss,
    /// The ID of the prune.
    AcceptPrune(&'a str),
    Retention(&'a RetentionPolicy),
    /// The request, and the names that the node says it covers.
    Erase(&'a Erase, &'a [String]),
}

impl AdminKeyArgs {
    pub(crate) fn load(&self) -> Result<Option<AdminKey>, Failure> {
        self.admin_key.as_deref().map(AdminKey::load).transpose()
    }
}

impl AdminKey {
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let unusable = Failure::usage(format!("cannot use the admin key {}", shown_path(path)));
        if path == Path::new("-") {
            // A command for several spaces loads the key for each.
            static PIPED: OnceLock<String> = OnceLock::new();
            let pem = match PIPED.get() {
                Some(pem) => pem,
                None => {
                    let pem = input::text(std::io::stdin(), "standard input", PIPED_KEY_BYTES_MAX)?;
                    PIPED.get_or_init(|| pem)
                }
            };
            return Identity::from_pem(pem).map(Self).map_err(|error| {
                unusable
                    .because(error.to_string())
                    .next("pipe the key file in; `docker exec` and `kubectl exec` need -i for that")
            });
        }
        match identity::load_file(path.to_owned()) {
            Ok(Some(identity)) => Ok(Self(identity)),
            Ok(None) => Err(unusable.because("the file does not exist")),
            Err(identity::IdentityError::Damaged { what, .. }) => Err(unusable.because(what)),
            // The error quotes the path.
            Err(_) if is_secret(path) => Err(unusable.because("the file does not exist")),
            Err(error) => Err(unusable.caused_by(&error)),
        }
    }

    pub(crate) fn public(&self) -> String {
        self.0.key().to_string()
    }

    /// Fetches the node's charter, and checks every signature in it.
    pub(crate) async fn charter(&self, session: &Session, space: &str) -> Result<Charter, Failure> {
        let export = session.client.export_charter(space).await?;
        Ok(Issuer::from_export(&export, &self.0)?.charter().clone())
    }

    /// Signs and submits the drafts of a removal. `before` is the charter from before they were prepared.
    pub(crate) async fn remove(
        &self,
        (session, space): (&Session, &str),
        request: &Revoke,
        before: &Charter,
        change: &mut CharterChange,
    ) -> Result<(), Failure> {
        let charter = self.charter(session, space).await?;
        let allowed = Removable::of(&charter, request);
        let signed = self.sign_all(change.drafts.take(), Intent::Remove(&allowed))?;
        allowed
            .check_effect([before, &charter], &signed, request, change)
            .map_err(|why| unverified().because(why))?;
        change.applied = !signed.is_empty();
        if change.applied {
            change.unconfirmed = submit(session, space, &signed).await?.unconfirmed;
        }
        Ok(())
    }

    /// Signs and submits the drafts of a policy, if it is the one that the request and the signed charter determine.
    pub(crate) async fn set_retention(
        &self,
        (session, space): (&Session, &str),
        request: &SetRetention,
        drafts: Option<Vec<String>>,
    ) -> Result<bool, Failure> {
        let charter = self.charter(session, space).await?;
        let node = session.client.status().await?.key.parse().map_err(|_| unverified())?;
        let policy = requested_policy(&charter, request, node, |text| {
            match &Vec::from_iter(charter.nodes().filter(|member| is_named(member, text)))[..] {
                [member] => Ok(member.key),
                _ => Err(Problem::new(Code::UnknownPeer, text).into()),
            }
        });
        self.submit(session, space, drafts, Intent::Retention(&policy.map_err(|_| unverified())?)).await
    }

    /// Signs and submits the drafts of a grant, if it gives the right that the request and the signed charter determine.
    pub(crate) async fn grant(
        &self,
        (session, space): (&Session, &str),
        request: &Grant,
        drafts: Option<Vec<String>>,
    ) -> Result<bool, Failure> {
        if drafts.as_ref().is_none_or(Vec::is_empty) {
            return Ok(false);
        }
        let member = request.member.parse().map_err(|_| unverified())?;
        let right = requested_right(&self.charter(session, space).await?, member, request)
            .map_err(|_| unverified())?;
        self.submit(session, space, drafts, Intent::Grant(member, &right)).await
    }

    /// Signs and submits drafts. Returns false if there are none.
    pub(crate) async fn submit(
        &self,
        session: &Session,
        space: &str,
        drafts: Option<Vec<String>>,
        intent: Intent<'_>,
    ) -> Result<bool, Failure> {
        let signed = self.sign_all(drafts, intent)?;
        submit(session, space, &signed).await?;
        Ok(!signed.is_empty())
    }

    fn sign_all(
        &self,
        drafts: Option<Vec<String>>,
        intent: Intent<'_>,
    ) -> Result<Vec<VerifiedStatement>, Failure> {
        let signed: Option<Vec<_>> = drafts.iter().flatten().map(|draft| self.sign(draft, intent)).collect();
        signed.filter(|signed| intent.is_complete(signed)).ok_or_else(unverified)
    }

    fn sign(&self, draft: &str, intent: Intent<'_>) -> Option<VerifiedStatement> {
        let statement = Draft::from_bytes(&STANDARD.decode(draft).ok()?).ok()?.sign(&self.0).ok()?;
        intent.covers(&statement).then_some(statement)
    }
}

async fn submit(session: &Session, space: &str, signed: &[VerifiedStatement]) -> Result<Submitted, Failure> {
    submit_encoded(
        session,
        space,
        &Vec::from_iter(signed.iter().map(|statement| STANDARD.encode(statement.to_bytes()))),
    )
    .await
}

/// Returns the answer to the last request, which has the removals.
pub(crate) async fn submit_encoded(
    session: &Session,
    space: &str,
    signed: &[String],
) -> Result<Submitted, Failure> {
    let mut last = Submitted::default();
    for chunk in signed.rchunks(REQUEST_STATEMENTS).rev() {
        let mut request = Statements::default();
        request.statements = chunk.to_vec();
        last = session.client.submit(space, &request).await?;
    }
    Ok(last)
}

fn unverified() -> Failure {
    Failure::usage("cannot verify that the node prepared what you asked for; nothing was submitted")
        .next("name the member by its full key; if you did, use another node")
}

impl Intent<'_> {
    /// Returns true if the statements together do what the command asks, and no more.
    fn is_complete(self, signed: &[VerifiedStatement]) -> bool {
        let count = |is_kind: fn(&StatementBody) -> bool| {
            signed.iter().filter(|statement| is_kind(&statement.body)).count()
        };

        count(|body| matches!(body, StatementBody::AcceptBaseline(_))) <= 1
            && match self {
                Self::Erase(request, names) => {
                    let document =
                        request.doc.as_ref().and_then(|name| name.parse().ok()).map(Erased::Document);
                    let names = Vec::from_iter(names.iter().filter_map(|name| name.parse().ok()));
                    document
                        .or(prefix::parse_optional(request.prefix.as_deref())
                            .ok()
                            .flatten()
                            .map(Erased::Prefix))
                        .is_some_and(|asked| asked.permits(signed, &names))
                }
                Self::Retention(_) => {
                    signed.is_empty() || count(|body| matches!(body, StatementBody::Retention(_))) == 1
                }
                Self::Remove(_) | Self::Grant(..) | Self::Dismiss | Self::AcceptPrune(_) => true,
            }
    }

    /// Returns true if the request permits this statement.
    fn covers(self, statement: &VerifiedStatement) -> bool {
        match (self, &statement.body) {
            // The signing key may revoke itself only if the user named each member unambiguously.
            (Self::Remove(allowed), StatementBody::Revoke(revoke)) => {
                (revoke.member != statement.issuer || allowed.is_by_name) && allowed.permits(revoke)
            }
            // A `Frontier` lists the changes that a removal or erasure accepts. An `AcceptBaseline` keeps a baseline
            // valid after its signer stops being a keeper. `is_complete` checks the extent of an erasure.
            (Self::Remove(_) | Self::Dismiss | Self::Erase(..), StatementBody::Frontier(_))
            | (Self::Remove(_) | Self::Retention(_), StatementBody::AcceptBaseline(_))
            | (Self::Erase(..), StatementBody::ErasureRequest(_) | StatementBody::Erasure(_)) => true,
            (Self::AcceptPrune(asked), StatementBody::AcceptBaseline(accepted)) => {
                asked.parse() == Ok(starling_crdt::base::id::StatementId(accepted.baseline()))
            }
            (Self::Retention(asked), StatementBody::Retention(policy)) => asked == policy,
            (Self::Remove(allowed), StatementBody::CloseInvite(close)) => {
                allowed.invites.contains(&close.invite)
            }
            (Self::Grant(member, right), StatementBody::Grant(grant)) => {
                (member, right.role, &right.prefix) == (grant.member, grant.role, &grant.prefix)
            }
            _ => false,
        }
    }
}

pub(crate) async fn invite(
    session: &Session,
    space: &str,
    key: &AdminKey,
    asked: &CreateInvite,
) -> Result<Invite, Failure> {
    let mut issuer = Issuer::from_export(&session.client.export_charter(space).await?, &key.0)?;
    let ticket = issuer.invite(asked)?;
    session.client.submit(space, issuer.issued()).await?;
    Ok(Invite { ticket: ticket.to_text().to_string(), invite: ticket.invite.to_string() })
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::SpaceId;
    use starling_crdt::base::time::WallTime;
    use starling_crdt::charter::{self, Drafts, Prefix, StatementBody};

    use super::*;

    #[test]
    fn only_the_requested_grant_is_signed() {
        let key = AdminKey(Identity::from_seed(&[1; 32]));
        let draft = |member, role| {
            let mut drafts = Drafts::new(SpaceId([0; 32]), key.0.key(), Vec::new(), WallTime(0));
            drafts.push(StatementBody::Grant(charter::Grant {
                member: AuthorKey([member; 32]),
                role,
                prefix: None,
                name: None,
            }));
            STANDARD.encode(drafts.finish()[0].to_bytes())
        };
        let right = Right { role: charter::Role::Writer, prefix: None };
        let asked = Intent::Grant(AuthorKey([2; 32]), &right);
        assert!(key.sign(&draft(2, charter::Role::Writer), asked).is_some());
        assert!(key.sign(&draft(3, charter::Role::Writer), asked).is_none());
        assert!(key.sign(&draft(2, charter::Role::Admin), asked).is_none());
        assert!(key.sign(&draft(2, charter::Role::Writer), Intent::Remove(&Removable::default())).is_none());
    }

    #[test]
    fn only_the_requested_policy_is_signed() {
        let key = AdminKey(Identity::from_seed(&[1; 32]));
        let policy = |days: u64, keeper| {
            let period = std::time::Duration::from_secs(days * 86_400);
            RetentionPolicy::new(period, period, vec![AuthorKey([keeper; 32])], Vec::new()).unwrap()
        };
        let is_signed = |policies: &[RetentionPolicy], intent| {
            let mut drafts = Drafts::new(SpaceId([0; 32]), key.0.key(), Vec::new(), WallTime(0));
            for policy in policies {
                drafts.push(StatementBody::Retention(policy.clone()));
            }
            let drafts = drafts.finish().iter().map(|draft| STANDARD.encode(draft.to_bytes())).collect();
            key.sign_all(Some(drafts), intent).is_ok()
        };
        let asked = policy(30, 2);
        let erase = Erase::default();
        assert!(is_signed(&[policy(30, 2)], Intent::Retention(&asked)));
        assert!(!is_signed(&[policy(1, 2)], Intent::Retention(&asked)));
        assert!(!is_signed(&[policy(30, 3)], Intent::Retention(&asked)));
        assert!(!is_signed(&[policy(30, 2)], Intent::Erase(&erase, &[])));
        assert!(!is_signed(&[], Intent::Erase(&erase, &[])));
    }

    #[test]
    fn closing_one_bootstrap_secret_signs_nothing_about_another() {
        let key = AdminKey(Identity::from_seed(&[1; 32]));
        let mut issuer = Issuer::found("shops", &key.0).unwrap();
        (0..2).for_each(|_| drop(issuer.bootstrap().unwrap()));
        let secrets = issuer.charter().invites().map(|state| (state.statement(), state.invite().invite_key));
        let secrets = Vec::from_iter(secrets);
        let mut request = Revoke::default();
        request.invites.push(format!("{:.12}", secrets[0].0));
        let allowed = Removable::of(issuer.charter(), &request);
        let signed = secrets.into_iter().map(|(invite, member)| {
            let mut drafts = Drafts::new(SpaceId([0; 32]), key.0.key(), Vec::new(), WallTime(0));
            let frontier = drafts.frontier(Vec::new());
            drafts.push(StatementBody::CloseInvite(charter::CloseInvite { invite }));
            drafts.push(StatementBody::Revoke(charter::Revoke { member, scope: None, frontier }));
            let drafts = drafts.finish().into_iter().filter(|draft| !draft.is_frontier());
            drafts
                .filter_map(|draft| key.sign(&STANDARD.encode(draft.to_bytes()), Intent::Remove(&allowed)))
                .count()
        });
        assert_eq!(Vec::from_iter(signed), [2, 0]);
    }

    #[test]
    fn a_removal_that_is_narrowed_incomplete_or_omits_a_statement_is_refused() {
        let key = AdminKey(Identity::from_seed(&[1; 32]));
        let host = AuthorKey([2; 32]);
        let mut charter = Issuer::found("shops", &key.0).unwrap().charter().clone();
        let mut tips = Vec::new();
        for member in [host, AuthorKey([3; 32])] {
            let grant = charter::Grant { member, role: charter::Role::Writer, prefix: None, name: None };
            charter.insert(charter.issue(&key.0, WallTime(0), StatementBody::Grant(grant)).unwrap()).unwrap();
            tips.push(charter.tips());
        }
        let mut request = Revoke::default();
        request.members.push(host.to_string());
        let allowed = Removable::of(&charter, &request);
        let is_signed = |tips: &Vec<_>, scopes: &[Option<&str>]| {
            let mut drafts = Drafts::new(charter.space(), key.0.key(), tips.clone(), WallTime(0));
            for scope in scopes.iter().map(|scope| scope.map(|scope| Prefix::new(scope).unwrap())) {
                drafts.push(StatementBody::Revoke(charter::Revoke { member: host, scope, frontier: None }));
            }
            let drafts = drafts.finish().iter().map(|draft| STANDARD.encode(draft.to_bytes())).collect();
            key.sign_all(Some(drafts), Intent::Remove(&allowed)).is_ok_and(|signed| {
                allowed.check_effect([&charter; 2], &signed, &request, &CharterChange::default()).is_ok()
            })
        };
        assert!(is_signed(&tips[1], &[None]));
        assert!(!is_signed(&tips[1], &[Some("nothing/")]));
        assert!(!is_signed(&tips[1], &[]));
        assert!(!is_signed(&tips[0], &[None]));
    }
}
