//! Administration of a space's charter.
//!
//! This file has grants, and the steps that all changes share. They are planned on a snapshot, off the replica's
//! thread, and then signed by this node or by an admin key that is kept elsewhere.
//!
//! A plan is a list of drafts. In it, a revocation is preceded by its frontier parts.
//!
//! A plan made on a stale copy can do harm, so requests state a `Need`. In rising order: the node awaits no sync
//! (`Synced`), or a member has confirmed its copy within an hour (`Recent`) or during the request (`New`).
//!
//! A junior admin cannot revoke a senior one.

mod dismiss;
mod erase;
pub(crate) mod issuer;
pub(super) mod late;
mod log;
mod readmit;
mod removal;
pub(super) mod retention;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use starling_api::command::suggest;
use starling_api::{
    Code, Problem,
    charter::{CharterChange, Grant, Statements, Submitted},
    prefix,
    space::Role,
};
use starling_crdt::admin::{Plan, PlanError, Planner};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::charter::is_superseded;
use starling_crdt::charter::{self, Charter, Draft, Label, Prefix, Right, StatementBody, VerifiedStatement};
use starling_crdt::replica::LocalRequest;
use starling_crdt::replica::Need;

use super::{
    Service, ServiceError,
    access::Part,
    backend::Backend,
    refused, report,
    roster::{Roster, complete_names},
};

/// Statements given to the replica at once, so that a revocation with many frontier parts does not delay writes.
const STEP_STATEMENTS: usize = 32;

/// The way around a refusal for a request without `allow_stale`.
const USE_KNOWN_KEY: &str = "sign with a key that it knows";

type Planned<T = CharterChange> = Result<(T, Vec<Draft>), ServiceError>;

impl Service {
    /// Gives a key a right, in addition to those it has. This also readmits a revoked key.
    pub async fn grant(&self, space: &str, request: Grant) -> Result<CharterChange, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        signing.await_issuer(node, space, USE_KNOWN_KEY).await?;
        let roster = Roster::select(node, space, std::slice::from_ref(&request.member)).await?;
        signing.change(node, space, roster, move |planner, roster| plan_grant(planner, roster, request)).await
    }

    /// Adds statements that were signed elsewhere, up to the first one that is not authorised. After a removal, it waits
    /// like [`Self::revoke`].
    pub async fn submit_statements(
        &self,
        space: &str,
        request: Statements,
    ) -> Result<Submitted, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let verify = |text: &String| {
            VerifiedStatement::from_bytes(&STANDARD.decode(text).map_err(malformed)?).map_err(malformed)
        };
        let statements = node
            .run_blocking(move |_| request.statements.iter().map(verify).collect::<Result<Vec<_>, _>>())
            .await??;
        for chunk in statements.rchunks(STEP_STATEMENTS).rev() {
            node.request(LocalRequest::Submit { space, statements: chunk.to_vec() }).await?;
        }
        let mut submitted = Submitted::default();
        submitted.statements = statements.iter().map(|statement| statement.id().to_string()).collect();
        let is_removal = |statement: &VerifiedStatement| {
            matches!(statement.body, StatementBody::Revoke(_) | StatementBody::CloseInvite(_))
        };
        if statements.iter().any(is_removal) {
            submitted.unconfirmed = !removal::deliver(node, space).await?;
        }
        Ok(submitted)
    }
}

/// Options for signing and applying a plan.
#[derive(Clone, Copy)]
struct Signing {
    /// The key that signs it, if not this node's.
    issuer: Option<AuthorKey>,
    dry_run: bool,
}

/// The outcome of signing a plan.
#[derive(Default)]
struct Signed {
    applied: bool,
    /// The statements for another issuer to sign.
    drafts: Option<Vec<String>>,
}

impl Signing {
    fn preview(&self) -> Self {
        Self { dry_run: true, ..*self }
    }

    /// A node that is behind may not know a new admin key yet, so it must not call that key unauthorised.
    async fn await_issuer(&self, node: &Backend, space: SpaceId, way_out: &str) -> Result<(), ServiceError> {
        if let Some(issuer) = self.issuer
            && !node.charter(space).await?.is_member(issuer)
        {
            node.freshness()
                .require(space, Need::Synced, "it does not know the signing key", way_out)
                .await?;
        }
        Ok(())
    }

    async fn change(
        self,
        node: &Backend,
        space: SpaceId,
        roster: Roster,
        plan: impl FnOnce(&Planner<'_>, &Roster) -> Planned + Send + 'static,
    ) -> Result<CharterChange, ServiceError> {
        let (mut change, drafts) = self.plan(node, space, roster, plan).await?;
        // A removal drops a member's heartbeat, and with it the name.
        let CharterChange {
            members,
            revoked,
            granted,
            equals,
            unordered,
            senior,
            keepers,
            admitted,
            gone,
            ..
        } = &mut change;
        let lists = [members, revoked, granted, equals, unordered, senior, keepers, admitted, gone];
        complete_names(node, space, Vec::from_iter(lists.into_iter().flatten())).await?;
        let Signed { applied, drafts } = self.sign(node, space, drafts).await?;
        change.applied = applied;
        change.drafts = drafts;
        Ok(change)
    }

    async fn run<T: Send + 'static>(
        self,
        node: &Backend,
        space: SpaceId,
        plan: impl FnOnce(&Planner<'_>, &Roster) -> Planned<T> + Send + 'static,
    ) -> Result<(T, Signed), ServiceError> {
        self.run_with(node, space, Roster::load(node, space).await?, plan).await
    }

    async fn run_with<T: Send + 'static>(
        self,
        node: &Backend,
        space: SpaceId,
        roster: Roster,
        plan: impl FnOnce(&Planner<'_>, &Roster) -> Planned<T> + Send + 'static,
    ) -> Result<(T, Signed), ServiceError> {
        let (summary, drafts) = self.plan(node, space, roster, plan).await?;
        Ok((summary, self.sign(node, space, drafts).await?))
    }

    /// Asks the planner a question, and drafts nothing.
    async fn inspect<T: Send + 'static>(
        &self,
        node: &Backend,
        space: SpaceId,
        ask: impl FnOnce(&Planner<'_>) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        Ok(self.plan(node, space, Roster::new([]), |planner, _| Ok((ask(planner)?, Vec::new()))).await?.0)
    }

    async fn plan<T: Send + 'static>(
        &self,
        node: &Backend,
        space: SpaceId,
        roster: Roster,
        plan: impl FnOnce(&Planner<'_>, &Roster) -> Planned<T> + Send + 'static,
    ) -> Planned<T> {
        let issuer = self.issuer.unwrap_or(node.key());
        let now = node.handle.clock().now().wall;
        let own = node.key();
        let charter = node.charter(space).await?;
        let planned = node.run_blocking(move |reader| {
            let store = reader.store().snapshot()?;
            let planner = Planner::with_charter(&*store, reader.space(space)?.index, charter, issuer, now);
            if !planner.charter().is_member(own) {
                // A revocation planned on this stale copy would quarantine everything that the members have accepted
                // since.
                return Err(not_member());
            }
            plan(&planner, &roster)
        });
        planned.await?
    }

    async fn sign(self, node: &Backend, space: SpaceId, drafts: Vec<Draft>) -> Result<Signed, ServiceError> {
        if self.dry_run {
            return Ok(Signed::default());
        }
        if self.issuer.is_some() {
            let drafts = drafts.iter().map(|draft| STANDARD.encode(draft.to_bytes())).collect();
            return Ok(Signed { applied: false, drafts: Some(drafts) });
        }
        // Split from the end, so that the removals, which come last, share one commit. If the call is interrupted
        // before that, the frontier parts alone have no effect.
        for chunk in drafts.rchunks(STEP_STATEMENTS).rev() {
            node.request(LocalRequest::Issue { space, drafts: chunk.to_vec() }).await?;
        }
        Ok(Signed { applied: !drafts.is_empty(), drafts: None })
    }
}

/// A member that this node has refused needs a new grant even of a right that it has.
fn plan_grant(planner: &Planner<'_>, roster: &Roster, request: Grant) -> Planned {
    let name = request.name.clone().map(Label::new).transpose().map_err(malformed)?;
    let member = find_member(planner.charter(), roster, &request.member)?;
    let Right { role, prefix } = requested_right(planner.charter(), member, &request)?;
    let right = prefix.as_ref().map_or_else(
        || role.name().to_owned(),
        |prefix| format!("{} under {}", role.name(), prefix.as_str()),
    );
    let grant = charter::Grant { member, role, prefix, name };
    // This node refuses to sync with a member that another space shows as revoked from all spaces.
    let plan =
        if roster.refused.contains(&member) { planner.grant_again(grant) } else { planner.grant(grant) }?;
    let mut change = describe(&plan, roster, [member]);
    change.right = Some(right);
    Ok((change, plan.drafts))
}

/// The right that a grant asks for. Without a role and a prefix, it gives a removed key no more than that had.
///
/// # Errors
/// For an invalid prefix, and if the removed key had several narrower rights.
pub fn requested_right(charter: &Charter, member: AuthorKey, request: &Grant) -> Result<Right, ServiceError> {
    let prefix =
        prefix::parse_optional(request.prefix.as_deref())?.map(Prefix::new).transpose().map_err(malformed)?;
    let asked = Right { role: report::role_for_core(request.role.unwrap_or(Role::Writer)), prefix };
    let is_readmission = request.role.is_none() && request.prefix.is_none() && !charter.is_member(member);
    match &charter.past_rights_of(member)[..] {
        former
            if !is_readmission
                || former.is_empty()
                || former.iter().any(|right| right.covers(asked.role, None)) =>
        {
            Ok(asked)
        }
        [only] => Ok(Right { role: only.role.min(asked.role), prefix: only.prefix.clone() }),
        _ => Err(Problem::new(
            Code::BadRequest,
            "this key had several rights, and none to write the whole space",
        )
        .with_hint("grant each with --role and --prefix; `starling charter` shows them")
        .into()),
    }
}

fn describe(
    plan: &Plan,
    roster: &Roster,
    requested_members: impl IntoIterator<Item = AuthorKey>,
) -> CharterChange {
    let mut change = CharterChange::default();
    let listed = plan.drafts.iter().filter(|draft| !draft.is_frontier());
    change.statements = listed.map(|draft| draft.id().to_string()).collect();
    change.members = roster.holders(requested_members);
    change.revoked = roster.holders(plan.removed.iter().copied());
    change.granted = roster.holders(plan.granted.iter().copied());
    change.closed_invites = plan.closed.iter().map(ToString::to_string).collect();
    change.open_invites = plan.left_open.iter().map(ToString::to_string).collect();
    change.kept_invites =
        (!plan.left_open.is_empty()).then(|| plan.kept_open.iter().map(ToString::to_string).collect());
    change.equals = roster.holders(plan.equals.iter().copied());
    change.unordered = roster.holders(plan.unordered.iter().copied());
    change.accepted_changes = plan.changes;
    change.accepted_documents = plan.documents;
    change
}

/// Resolves a member's name or key. A key that was replaced by a key rotation matches only in full.
fn find_member(charter: &Charter, roster: &Roster, text: &str) -> Result<AuthorKey, ServiceError> {
    roster.resolve_unique(charter, text, |key| is_superseded(charter, key))
}

pub(super) fn not_member() -> ServiceError {
    let problem = Problem::new(Code::NotAllowed, "this node is not a member, so its copy is out of date");
    problem.with_hint("use the node of a current member").into()
}

fn key(text: &str) -> Result<AuthorKey, ServiceError> {
    text.parse().map_err(malformed)
}

fn malformed(error: impl std::fmt::Display) -> ServiceError {
    refused(Code::BadRequest, error.to_string())
}

impl From<PlanError> for ServiceError {
    fn from(error: PlanError) -> Self {
        let (code, hint) = match &error {
            PlanError::Store(error) => return error.clone().into(),
            PlanError::NotAdmin => (
                Code::NotAllowed,
                "run this on an admin's node, or pass --admin-key FILE with a current admin's key",
            ),
            PlanError::Senior(key) => {
                let hint = format!(
                    "ask the admin who appointed it, or a founder; if it is gone, write it off with `{}`",
                    suggest("dismiss members-away").option("--member", key)
                );
                return Problem::new(Code::NotAllowed, error.to_string()).with_hint(hint).into();
            }
            PlanError::HasMore(key) => {
                let hint = format!(
                    "to reduce its role, wait until it has synced, run `{}`, and then grant again",
                    suggest("revoke").operand(format!("{key:.12}")).flag("--keep-invite")
                );
                return Problem::new(Code::PreconditionFailed, error.to_string()).with_hint(hint).into();
            }
            PlanError::LastAdmin => {
                (Code::NotAllowed, "appoint another first: `starling grant MEMBER --role admin`")
            }
            PlanError::NotKeeper(_) => (
                Code::BadRequest,
                "name a writer or an admin without a prefix; `starling members` shows the roles",
            ),
            PlanError::NoKeeper => (
                Code::PreconditionFailed,
                "name a permanent host that writes the whole space: `starling space retention PERIOD --keeper MEMBER`, \
                 where PERIOD can be `off`",
            ),
            PlanError::BelowLevel => (
                Code::PreconditionFailed,
                "it rises once this node has synced with a member, and none in any of its spaces runs an older release; \
                 see `starling status`",
            ),
            PlanError::NothingToErase => {
                (Code::UnknownDocument, "`starling ls --deleted` lists the documents")
            }
            PlanError::NotWritable(_) => (Code::NotAllowed, "run this on a node that may write the document"),
            PlanError::TooLarge(_) => {
                (Code::ChangeTooLarge, "split the document or delete it, then erase it")
            }
            _ => (Code::WithoutEffect, "`starling charter` shows who has which right"),
        };
        Problem::new(code, error.to_string()).with_hint(hint).into()
    }
}
