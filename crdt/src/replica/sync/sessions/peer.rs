//! A connected peer, and how far the dialogue with it is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::pace::Pace;
use super::standoff::Standoff;
use super::{Asked, FETCHES_MAX, Goals, Task};
use crate::address::Address;
use crate::history::ItemKey;
use crate::id::SpaceId;
use crate::limits::{EXCHANGES_MAX, FETCH_WANTS_MAX, REFUSED_ITEMS_MAX};
use crate::time::Moment;

/// Items that wait to be fetched because a peer offered them, per peer and space. Past it further ones
/// are left to the next reconciliation.
const OFFERED_GOALS_MAX: usize = 65_536;
/// How long what a peer sent of an item and was refused is not asked of it again: the two sides of a fork
/// would otherwise send each other their runs with every repair.
const REFUSED_MEMORY: Duration = Duration::from_secs(10 * 60);

/// How long an item is left to another peer that was asked for it: as long as the shell waits for an answer.
/// Whoever offers what it never sends would otherwise keep all others from being asked.
const LEFT_TO_OTHERS: Duration = Duration::from_secs(20);
/// Items left to others that are remembered per peer: as many as all others can be asked for at once. Further ones
/// are not left to them, and may come twice.
const LEFT_ITEMS_MAX: usize = EXCHANGES_MAX * FETCHES_MAX * FETCH_WANTS_MAX;

/// A connected peer.
pub(crate) struct Peer {
    pub(crate) address: Address,
    pub(crate) inbound: bool,
    pub(crate) since: Moment,
    pub(crate) round_trip: Option<Duration>,
    /// Whether anything came from it over this connection.
    pub(crate) spoke: bool,
    /// Whether the charter of some space admits it.
    pub(crate) member: bool,
    pub(crate) asked: BTreeMap<u64, Asked>,
    /// From when on it may be asked what it holds: it may have said that it is busy.
    pub(crate) confirms_from: Moment,
    pub(super) tasks: VecDeque<Task>,
    /// When the next dialogue starts.
    pub(super) due: Moment,
    pub(super) running: bool,
    /// When the last dialogue began.
    pub(super) begun: Moment,
    pub(super) failures: u32,
    /// Answers that brought anything into history.
    pub(super) brought: u64,
    pub(super) pace: Pace,
    /// Something was found to do in the dialogue under way.
    pub(super) busy: bool,
    /// Dialogues in a row that found nothing.
    pub(super) calm: u32,
    /// Spaces whose statements were pushed because the peer did not see this node as a member.
    pub(super) pushed: BTreeSet<SpaceId>,
    /// Spaces in which the peer, a stranger, was shown this node's own join.
    pub(super) introduced: BTreeSet<SpaceId>,
    /// Items of which this peer's run was refused, up to which number, and until when that is remembered.
    pub(super) refused: BTreeMap<(SpaceId, ItemKey), (u64, Moment)>,
    /// Items this peer was not asked for since another one was, and since when.
    left: BTreeMap<(SpaceId, ItemKey), Moment>,
    /// Spaces in which this peer and this node differ, and nothing is left to fetch.
    pub(super) standoffs: BTreeMap<SpaceId, Standoff>,
    /// This dialogue is the first since the connection came up: the other side has one, too.
    pub(super) greeting: bool,
}

impl Peer {
    pub(crate) fn new(address: Address, inbound: bool, now: Moment) -> Self {
        Self {
            address,
            inbound,
            since: now,
            round_trip: None,
            spoke: false,
            member: false,
            asked: BTreeMap::new(),
            confirms_from: now,
            tasks: VecDeque::new(),
            due: now,
            running: false,
            begun: now,
            failures: 0,
            brought: 0,
            pace: Pace::default(),
            busy: false,
            calm: 0,
            pushed: BTreeSet::new(),
            introduced: BTreeSet::new(),
            refused: BTreeMap::new(),
            left: BTreeMap::new(),
            standoffs: BTreeMap::new(),
            greeting: true,
        }
    }

    /// Questions of the dialogue that wait for their answer, and whether all of them are fetches.
    fn under_way(&self) -> (usize, bool) {
        let fetches = self.asked.values().filter(|asked| matches!(asked, Asked::Fetch { .. })).count();
        let others = self.asked.values().filter(|asked| matches!(asked, Asked::Task(_))).count();
        (fetches + others, others == 0)
    }

    /// Whether the dialogue waits for an answer.
    pub(super) fn is_waiting(&self) -> bool {
        self.under_way().0 > 0
    }

    /// Whether a fetch is planned that brings something new.
    pub(super) fn plans_fetch(&self) -> bool {
        self.tasks.iter().any(|task| matches!(task, Task::Fetch { .. } | Task::Round { .. }))
    }

    /// Whether a fetch may go beside another one: not after a failure, which may be for want of time on a slow line.
    pub(super) fn fetches_beside(&self) -> bool {
        self.failures == 0 && self.pace.is_full()
    }

    /// The next task of a running dialogue that may be asked now: alone, or a fetch beside a fetch.
    pub(super) fn take_task(&mut self) -> Option<Task> {
        let (count, only_fetches) = self.under_way();
        let is_fetch = matches!(self.tasks.front(), Some(Task::Fetch { .. }));
        let goes_beside = is_fetch && only_fetches && count < FETCHES_MAX && self.fetches_beside();
        if self.running && (count == 0 || goes_beside) { self.tasks.pop_front() } else { None }
    }

    /// Remembers that the peer's run of an item, up to `seq`, was refused.
    pub(super) fn refuse(&mut self, now: Moment, item: (SpaceId, ItemKey), seq: u64) {
        let known = self.refused.get(&item).filter(|(_, until)| now < *until);
        let seq = known.map_or(seq, |(known, _)| seq.max(*known));
        self.refused.insert(item, (seq, now + REFUSED_MEMORY));
        if self.refused.len() > REFUSED_ITEMS_MAX {
            let oldest = self.refused.iter().min_by_key(|(_, (_, until))| *until).map(|(item, _)| *item);
            oldest.and_then(|oldest| self.refused.remove(&oldest));
        }
    }

    /// Whether asking for an item up to `seq` would bring what was refused lately.
    pub(super) fn is_refused(&self, now: Moment, item: (SpaceId, ItemKey), seq: u64) -> bool {
        self.refused.get(&item).is_some_and(|(refused, until)| seq <= *refused && now < *until)
    }

    /// Whether to leave an item to another peer that was asked for it. This one is asked again when that has had
    /// its time.
    pub(super) fn leaves(&mut self, now: Moment, item: (SpaceId, ItemKey)) -> bool {
        if self.left.len() >= LEFT_ITEMS_MAX && !self.left.contains_key(&item) {
            return false;
        }
        let until = *self.left.entry(item).or_insert(now) + LEFT_TO_OTHERS;
        if now < until {
            self.due = self.due.min(until);
        } else {
            self.left.remove(&item);
        }
        now < until
    }

    /// Forgets what was left to others and could have been asked for in the dialogue that ends: they brought it.
    pub(super) fn forget_left(&mut self) {
        self.left.retain(|_, since| self.begun < *since + LEFT_TO_OTHERS);
    }

    /// Forgets what was found out about a space that this node leaves: should it join again, all of it is to be had.
    pub(crate) fn forget_space(&mut self, space: SpaceId) {
        self.pushed.remove(&space);
        self.introduced.remove(&space);
        self.standoffs.remove(&space);
        self.refused.retain(|(of, _), _| *of != space);
        self.left.retain(|(of, _), _| *of != space);
    }

    /// Plans a fetch, as part of the one planned already if there is one: a peer that offers faster
    /// than it answers must not fill memory.
    pub(super) fn plan_fetch(&mut self, space: SpaceId, more: Goals) {
        let planned = self.tasks.iter_mut().find_map(|task| match task {
            Task::Fetch { space: planned, goals } if *planned == space => Some(goals),
            _ => None,
        });
        match planned {
            Some(goals) => {
                let room = OFFERED_GOALS_MAX.saturating_sub(goals.len());
                goals.extend(more.into_iter().take(room));
            }
            None => self.tasks.push_back(Task::Fetch { space, goals: more }),
        }
    }
}
