//! Administration of a space's *charter*, its membership log of signed statements.
//!
//! This file has revocations and grants. They are planned on a snapshot, off the replica's thread, and then signed by
//! this node or by an admin key that is kept elsewhere.
//!
//! A plan is a list of unsigned statements (*drafts*). A revocation is preceded by *frontier parts*: statements that
//! list the revoked key's changes that remain accepted.
//!
//! A plan made on a stale copy can do harm, so requests state a `Need`. In rising order: the node awaits no sync
//! (`Synced`), it has caught up (`Current`), or a member has confirmed its copy within an hour (`Recent`). Removing a
//! keeper other than this node needs a confirmation during the request.
//!
//! An admin is *senior* to another if fewer grants separate it from a founder, and a junior admin cannot revoke it.

mod dismiss;
pub(crate) mod issuer;
pub(super) mod late;
mod log;
mod readmit;
pub(super) mod retention;

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use starling_api::command::suggest;
use starling_api::{
    Code, Problem,
    charter::{CharterChange, Grant, Revoke, Statements, Submitted},
    space::Role,
};
use starling_crdt::{
    admin::{Plan, PlanError, Planner, Removal},
    charter::{self, Charter, Draft, InviteState, Label, Prefix, VerifiedStatement},
    id::{AuthorKey, SpaceId, StatementId},
    internal::is_superseded,
    internal::{CheckRequest, Need},
    replica::LocalRequest,
};

use super::freshness::ALLOW_STALE;
use super::{
    Service, ServiceError,
    access::Part,
    backend::Backend,
    refused, report,
    roster::{PREFIX_DIGITS_MIN, Roster, complete_names},
};

/// Statements given to the replica at once, so that a revocation with many frontier parts does not delay writes.
const STEP_STATEMENTS: usize = 32;

/// The way around a refusal for a request without `allow_stale`.
const USE_KNOWN_KEY: &str = "sign with a key that it knows";

type Planned<T = CharterChange> = Result<(T, Vec<Draft>), ServiceError>;

impl Service {
    /// Revokes members and closes invites. Their changes that are visible on this node at this moment remain accepted.
    pub async fn revoke(&self, space: &str, request: Revoke) -> Result<CharterChange, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        if request.members.is_empty()
            && request.invites.is_empty()
            && request.away_for_s.is_none()
            && request.successor.is_none()
        {
            return Err(refused(Code::BadRequest, "give members, away_for_s or invites"));
        }
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        let needs_sync = !request.allow_stale && !request.dry_run;
        let texts = Vec::from_iter(request.members.iter().chain(&request.issuer).cloned());
        let needs_all = request.away_for_s.is_some();
        let roster = || async {
            if needs_all {
                Roster::load(node, space).await
            } else {
                Roster::select(node, space, &texts).await
            }
        };
        let freshness = node.freshness();
        if !request.allow_stale {
            signing.await_issuer(node, space, ALLOW_STALE).await?;
        }
        let plan = move |planner: &Planner<'_>, roster: &Roster| plan_removal(planner, roster, &request);
        if needs_sync {
            // The plan shows whom the request removes. It is costly, so it is made only if that matters.
            let is_current = node.check(space, Need::Current.into()).await?.is_ok();
            let prunes =
                node.charter(space).await?.retention_policy().is_some_and(|policy| policy.period().is_some());
            if !is_current || needs_all || prunes {
                let preview = signing.preview().change(node, space, roster().await?, plan.clone()).await?;
                let keepers =
                    preview.keepers.iter().map(|keeper| key(&keeper.key)).collect::<Result<Vec<_>, _>>()?;
                let revoked =
                    preview.revoked.iter().map(|member| key(&member.key)).collect::<Result<_, _>>()?;
                let expels = "a removal could expel newer members and hide confirmed writes";
                let (need, effect) = match keepers[..] {
                    // To a node that is cut off, every member is away.
                    [] if needs_all => (Need::Recent, expels),
                    [] => (Need::Current, expels),
                    _ => (Need::of_keepers(&keepers, node.key()), retention::UNDOES_PRUNES),
                };
                if !preview.statements.is_empty() {
                    let check = CheckRequest { revoked, is_instant: need == Need::Current, ..need.into() };
                    freshness.require(space, check, effect, ALLOW_STALE).await?;
                }
            }
        }
        signing.change(node, space, roster().await?, plan).await
    }

    /// Gives a key a right, in addition to those it has. This also readmits a revoked key.
    pub async fn grant(&self, space: &str, request: Grant) -> Result<CharterChange, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        signing.await_issuer(node, space, USE_KNOWN_KEY).await?;
        let roster = Roster::select(node, space, std::slice::from_ref(&request.member)).await?;
        signing.change(node, space, roster, move |planner, roster| plan_grant(planner, roster, request)).await
    }

    /// Adds statements that were signed elsewhere, up to the first one that is not authorised.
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
        let CharterChange { members, revoked, granted, equals, unordered, senior, keepers, admitted, .. } =
            &mut change;
        let lists = [members, revoked, granted, equals, unordered, senior, keepers, admitted];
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
                let problem =
                    Problem::new(Code::NotAllowed, "this node is not a member, so its copy is out of date");
                return Err(problem.with_hint("use the node of a current member").into());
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
    let prefix = request.prefix.map(Prefix::new).transpose().map_err(malformed)?;
    let name = request.name.map(Label::new).transpose().map_err(malformed)?;
    let role = report::role_for_core(request.role.unwrap_or(Role::Writer));
    let member = find_member(planner.charter(), roster, &request.member)?;
    let grant = charter::Grant { member, role, prefix, name };
    // This node refuses to sync with a member that another space shows as revoked from all spaces.
    let plan =
        if roster.refused.contains(&member) { planner.grant_again(grant) } else { planner.grant(grant) }?;
    Ok((describe(&plan, roster, [member]), plan.drafts))
}

/// Plans the rotation of a node's key that was saved. A node that still runs would lose its membership.
fn plan_succession(planner: &Planner<'_>, roster: &Roster, request: &Revoke, successor: &str) -> Planned {
    let is_alone = request.members.is_empty() && request.invites.is_empty() && request.away_for_s.is_none();
    let old = key(request
        .issuer
        .as_deref()
        .filter(|_| is_alone)
        .ok_or_else(|| malformed("successor needs issuer, and excludes members and invites"))?)?;
    if roster.get(old).is_some_and(super::roster::is_live) {
        let problem = Problem::new(Code::NotAllowed, "this is the key of a node that is running");
        return Err(problem.with_hint("stop that node and run `starling id rotate` on its host").into());
    }
    let plan = planner.rotate(key(successor)?)?;
    Ok((describe(&plan, roster, [old]), plan.drafts))
}

/// Plans a removal without the members that are too senior, unless they were `named`. Also returns those members.
fn remove_juniors(
    planner: &Planner<'_>,
    removal: &mut Removal,
    named: &std::collections::BTreeSet<AuthorKey>,
) -> Result<(Plan, Vec<AuthorKey>), PlanError> {
    let mut senior = Vec::new();
    loop {
        match planner.remove(removal) {
            Err(PlanError::Senior(key)) if !named.contains(&key) && removal.members.contains(&key) => {
                removal.members.remove(&key);
                senior.push(key);
            }
            plan => return Ok((plan?, senior)),
        }
    }
}

fn plan_removal(planner: &Planner<'_>, roster: &Roster, request: &Revoke) -> Planned {
    if let Some(successor) = &request.successor {
        return plan_succession(planner, roster, request, successor);
    }
    let charter = planner.charter();
    let mut removal = Removal::default();
    removal.members =
        request.members.iter().map(|text| find_member(charter, roster, text)).collect::<Result<_, _>>()?;
    let named = removal.members.clone();
    removal.is_from_all_spaces = request.all_spaces;
    if let Some(seconds) = request.away_for_s {
        removal.members.extend(starling_crdt::internal::lasting_members(
            charter,
            roster.away_for(Duration::from_secs(seconds)),
        ));
    }
    let invite =
        |text: &String| find_statement(charter.invites().map(InviteState::statement), "invite", text);
    removal.invites = request.invites.iter().map(invite).collect::<Result<_, _>>()?;
    removal.scope = request.prefix.clone().map(Prefix::new).transpose().map_err(malformed)?;
    removal.keep_invites = request.keep_invites;
    removal.reject_from = request
        .reject_from
        .as_ref()
        .map(|text| find_statement(charter.ids(), "statement", text))
        .transpose()?;
    let requested_members = removal.members.clone();
    // Revoke an already revoked key again only from a more senior key, or to reject some of its statements.
    removal.members.retain(|key| request.reject_from.is_some() || !planner.is_revoked(*key));

    let (plan, senior) = remove_juniors(planner, &mut removal, &named)?;
    let mut change =
        describe(&plan, roster, requested_members.into_iter().filter(|key| !senior.contains(key)));
    change.senior = roster.holders(senior);
    name_bootstrap_keys(charter, &mut change);
    let remains = |key: &AuthorKey| plan.removed.binary_search(key).is_err();
    // A keeper's right covers the whole space, so a revocation within a prefix does not end it.
    let (kept, lost): (Vec<_>, Vec<_>) =
        charter.keepers().into_iter().partition(|key| removal.scope.is_some() || remains(key));
    change.stops_pruning = kept.is_empty() && !lost.is_empty();
    change.keepers = roster.holders(lost);
    // Report the remaining members that a revoked one granted, invited or approved, for the operator to review.
    change.admitted = roster.holders(charter.admitted_through(&removal.members).into_iter().filter(remains));
    Ok((change, plan.drafts))
}

/// Labels the keys of bootstrap secrets in the result. Such a key runs no node, so the roster has no name for it.
fn name_bootstrap_keys(charter: &Charter, change: &mut CharterChange) {
    let is_secret = |key| {
        charter.is_offline_key(key)
            && !charter.is_admin(key)
            && charter.invites().any(|state| state.invite().invite_key == key)
    };
    for holder in change.members.iter_mut().chain(&mut change.revoked) {
        if holder.key.parse().is_ok_and(is_secret) {
            "the bootstrap secret's key".clone_into(&mut holder.name);
        }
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

fn find_statement(
    ids: impl Iterator<Item = StatementId>,
    what: &str,
    text: &str,
) -> Result<StatementId, ServiceError> {
    let found: Vec<_> =
        ids.filter(|id| text.len() >= PREFIX_DIGITS_MIN && id.to_string().starts_with(text)).collect();
    if let [one] = found[..] {
        return Ok(one);
    }
    // Quote only the start of the text: it may be a pasted ticket, which is a secret.
    let detail = format!(
        "{} {what} has an ID that starts with \"{text:.16}\"",
        if found.is_empty() { "no" } else { "more than one" }
    );
    Err(Problem::new(Code::BadRequest, detail)
        .with_hint("`starling invite list` and `starling charter` show IDs")
        .into())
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
            PlanError::LastAdmin => {
                (Code::NotAllowed, "appoint another first: `starling grant MEMBER --role admin`")
            }
            PlanError::NotKeeper(_) => (
                Code::BadRequest,
                "name a writer or an admin without a prefix; `starling members` shows the roles",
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
