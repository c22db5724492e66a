//! Creating, listing, joining and leaving spaces; invites, members and waiting for replication.

use std::collections::BTreeSet;

use starling_api::{
    Code, Problem,
    member::{Member, MemberList, MemberQuery},
    prefix,
    space::{
        CreateInvite, CreateSpace, Invite, Join, JoinState, Joined, LeaveQuery, Role, Space, SpaceLeft,
        SpaceList,
    },
};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::charter::{Label, Prefix, Ticket};
use starling_crdt::replica::MemberReport;
use starling_crdt::replica::{Selected, Selection};

use super::{
    Service, ServiceError,
    access::{Part, Target},
    backend::Backend,
    limits::{LEAVE_TIME_MAX, STATUS_SHORT_TIME_MAX},
    monitor, refused, report,
};

impl Service {
    /// The spaces that the caller may read, ordered by name.
    pub async fn spaces(&self) -> Result<SpaceList, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Any)?;
        let mut spaces = node.status().await?.spaces;
        spaces.retain(|space| self.authorize(Role::Reader, Target::Space(space.id, Part::Summary)).is_ok());
        let mut items: Vec<Space> = spaces.iter().map(report::space).collect();
        items.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Ok(SpaceList { items })
    }

    /// A summary of one space.
    pub async fn space(&self, space: &str) -> Result<Space, ServiceError> {
        let (node, space) = self.authorize_space(Role::Reader, space, Part::Summary)?;
        Ok(report::space(&node.space_report(space).await?))
    }

    /// Creates a space with this node as its admin.
    pub async fn create_space(&self, request: CreateSpace) -> Result<Space, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let name = Label::new(request.name.clone());
        let name = name.map_err(|error| refused(Code::BadSpaceName, error.to_string()))?;
        let id = node.create_space(name).await?;
        // The space exists even if the status request fails.
        let space = match monitor::within(STATUS_SHORT_TIME_MAX, node.space_report(id)).await {
            Ok(found) => report::space(&found),
            Err(_) => new_space(id, request.name, node.key()),
        };
        Ok(space)
    }

    /// Removes a space from this node. Unless forced, another member must confirm that it holds all the data, and the
    /// members that remain must have another admin.
    pub async fn leave_space(&self, space: &str, query: LeaveQuery) -> Result<SpaceLeft, ServiceError> {
        let (node, id) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let report = node.space_report(id).await?;
        let members = node.members(id).await?;
        let is_last_admin = node.is_last_admin(id).await?;
        if is_last_admin && !query.force {
            let detail = "this node is the last admin, so nobody could invite or revoke a host afterwards";
            let hint = "appoint another with `starling grant MEMBER --role admin`, or pass --force";
            return Err(Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into());
        }
        // The last admin has to force, and still hands its data over if it can.
        let timeout = (!query.force || is_last_admin).then_some(LEAVE_TIME_MAX);
        let holders = match node.leave_space(id, timeout).await {
            Err(_) if query.force && is_last_admin => node.leave_space(id, None).await?,
            left => left?,
        };
        node.freshness().leave(id).await;
        let holders = holders.into_iter().map(|key| report::holder(key, &members)).collect();
        let left = SpaceLeft {
            id: id.to_string(),
            name: report.name,
            documents: report.documents,
            changes: report.changes,
            holders,
        };
        Ok(left)
    }

    /// Creates an invite and its ticket.
    pub async fn invite(&self, space: &str, request: CreateInvite) -> Result<Invite, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let prefix = prefix::parse_optional(request.prefix.as_deref())?.map(Prefix::new).transpose();
        let prefix = prefix.map_err(|error| refused(Code::BadRequest, error.to_string()))?;
        let role = report::role_for_core(request.role);
        let ticket = node.invite(space, role, prefix, request.uses_max(), request.lifetime()).await?;
        let invite = Invite { ticket: ticket.to_text().to_string(), invite: ticket.invite.to_string() };
        Ok(invite)
    }

    /// Starts joining a space. The node keeps trying until a member admits it.
    pub async fn join(&self, request: Join) -> Result<Joined, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let ticket = Ticket::parse(request.ticket.trim())
            .map_err(|error| refused(Code::BadTicket, error.to_string()))?;
        let name = ticket.genesis.name().as_str().to_owned();
        let (space, joined) = node.join(ticket).await?;
        let state = if joined { JoinState::Joined } else { JoinState::Joining };
        Ok(Joined { space: space.to_string(), name: Some(name), state })
    }

    /// Like [`Self::members`], without the members that have left for good.
    pub(crate) async fn expected_members(&self, space: &str) -> Result<MemberList, ServiceError> {
        let mut query = MemberQuery::default();
        query.gone = Some(false);
        self.members(space, &query).await
    }

    /// The members of a space that `query` selects, ordered by name.
    pub async fn members(&self, space: &str, query: &MemberQuery) -> Result<MemberList, ServiceError> {
        let (node, space) = self.authorize_space(Role::Reader, space, Part::Summary)?;
        let required = self.required_commit(space, query).await?;
        let mut reports = node.members(space).await?;
        let expected = BTreeSet::from_iter(reports.iter().map(|report| report.member.key));
        let mut members = node.describe_members(space, &reports);
        if query.gone != Some(false) {
            reports.extend(
                node.gone_members(space)
                    .await?
                    .into_iter()
                    .filter(|gone| !expected.contains(&gone.member.key)),
            );
            members.extend(reports[expected.len()..].iter().map(report::member));
        }
        let mut list = MemberList::default();
        let recovery = node.recovery(space).await;
        for (member, report) in members.into_iter().zip(&reports) {
            let mut item = report::with_lag(member, report, &recovery);
            item.gone =
                recovery.left_space.contains(&report.member.key) || !expected.contains(&report.member.key);
            let own = report.this_node.then_some((u64::MAX, std::time::Duration::ZERO));
            let held = own.or(recovery.held.get(&report.member.key).copied()).filter(|_| !item.gone);
            let held = held.filter(|(commit, _)| required.is_some_and(|required| required <= *commit));
            item.held_ms = held.map(|(_, age)| report::millis(age));
            list.items.push(item);
        }
        list.has = query.has.clone().or(query.has_prefix.clone());
        list.items.retain(|item| query.gone.is_none_or(|gone| item.gone == gone));
        list.items.sort_by(|a, b| (&a.name, &a.key).cmp(&(&b.name, &b.key)));
        Ok(list)
    }
}

impl Backend {
    /// Returns true if other members remain, and neither they nor an offline key could administer the space.
    async fn is_last_admin(&self, space: SpaceId) -> Result<bool, ServiceError> {
        let Selected { charter, reports, .. } =
            self.select(space, Selection { remaining: true, ..Selection::default() }).await?;
        Ok(charter.is_admin(self.key())
            && !reports.is_empty()
            && !reports.iter().any(|report| charter.is_admin(report.member.key))
            && charter.offline_admins().next().is_none())
    }

    /// The ephemeral members that are gone, which [`Self::members`] omits.
    pub(super) async fn gone_members(&self, space: SpaceId) -> Result<Vec<MemberReport>, ServiceError> {
        Ok(self.select(space, Selection { gone: true, ..Selection::default() }).await?.reports)
    }

    /// Converts the reports on a space's members, in the same order.
    pub(super) fn describe_members(&self, space: SpaceId, reports: &[MemberReport]) -> Vec<Member> {
        report::members(reports, self.handle.unchanged_for(space), self.host.clock.uptime())
    }
}

/// The summary of a newly created space.
fn new_space(id: SpaceId, name: String, founder: AuthorKey) -> Space {
    Space {
        id: id.to_string(),
        name,
        founders: vec![founder.to_string()],
        state: JoinState::Joined,
        role: Some(Role::Admin),
        prefix: None,
        documents: 0,
        changes: 0,
        bytes: 0,
        bytes_max: None,
        members: 1,
        level: None,
        fingerprint: None,
        join_refused: None,
        created: None,
        unconfirmed: None,
    }
}
