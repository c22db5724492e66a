//! Runs a space's pending freshness checks, which test that this node's copy is up to date before a destructive action.
//!
//! Each command has its own check and gets the verdict. Document expiry has one more, which continues until it passes.

use super::check::{Check, Situation};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::replica::interface::check::{CheckRequest, Shortfall};
use crate::replica::state::step::Step;
use crate::replica::{Refusal, Reply, RequestTicket};

const REQUESTS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Guard {
    /// Expiry's has no ticket.
    running: Vec<(Option<RequestTicket>, Check)>,
    /// Expiry's last check that passed.
    passed: Option<Check>,
    /// The members whose silence holds up expiry.
    pub(crate) silent: Vec<AuthorKey>,
}

impl Guard {
    pub(crate) fn request(
        &mut self,
        now: Moment,
        ticket: RequestTicket,
        request: CheckRequest,
    ) -> Result<(), Refusal> {
        if self.running.len() >= REQUESTS_MAX {
            return Err(Refusal::TooMany { what: "commands that wait for a sync" });
        }
        self.running.push((Some(ticket), Check::new(request, now)));
        Ok(())
    }

    /// Returns a check for expiry that began at `since` or later and has passed, or else starts one.
    pub(crate) fn for_expiry(&mut self, now: Moment, since: Moment) -> Option<&Check> {
        let passed = self.passed.as_ref().filter(|check| check.began >= since);
        if passed.is_none() && self.running.iter().all(|(ticket, _)| ticket.is_some()) {
            self.running.push((None, Check::new(CheckRequest::default(), now)));
        }
        passed
    }

    pub(crate) fn is_checking(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn checks(&mut self) -> impl Iterator<Item = &mut Check> {
        self.running.iter_mut().map(|(_, check)| check)
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.running.iter().filter_map(|(_, check)| check.wakeup).min()
    }

    /// Forgets the answers, because a failed commit took the fetched changes with it.
    pub(super) fn reload(&mut self) {
        self.passed = None;
        self.checks().for_each(Check::forget_answers);
    }

    /// Refuses the requests of a space that this node leaves.
    pub(in crate::replica) fn abandon(&mut self, step: &mut Step<'_>, space: SpaceId) {
        for ticket in self.running.drain(..).filter_map(|(ticket, _)| ticket) {
            step.reply(ticket, Err(Refusal::UnknownSpace(space)));
        }
    }

    /// Replies to the requests that are decided. Returns true if expiry may go on.
    pub(super) fn decide(&mut self, step: &mut Step<'_>, situation: &Situation) -> bool {
        let mut may_expire = false;
        self.running.retain_mut(|(ticket, check)| {
            match (*ticket, check.verdict(step.now.monotonic, situation)) {
                (Some(ticket), Some(verdict)) => {
                    step.reply(ticket, Ok(Reply::Checked(verdict)));
                    return false;
                }
                // Expiry skips the documents whose changes could not be stored.
                (None, Some(Ok(()) | Err(Shortfall::OverQuota))) => {
                    self.passed = Some(std::mem::take(check));
                    self.silent.clear();
                    may_expire = true;
                    return false;
                }
                (None, Some(Err(Shortfall::Unanswered(keys)))) => {
                    if keys.iter().all(|key| !situation.connected.contains(key)) {
                        *check = Check::new(CheckRequest::default(), step.now.monotonic);
                    }
                    self.silent = keys;
                }
                (None, Some(Err(_))) => self.silent.clear(),
                (_, None) => {}
            }
            true
        });
        may_expire
    }
}
