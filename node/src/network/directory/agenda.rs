//! Schedules this node's registrations and lookups in the peer directory, the DHT in which members find each other.
//!
//! Each topic is registered soon after a neighbour with a directory connects, and renewed before it expires. While more
//! members are needed, lookups run at intervals that grow from [`SEARCH_FIRST`] to [`SEARCH_MAX`]. Time and
//! randomness are arguments, so the schedule is deterministic. [`TASKS_PER_ROUND_MAX`] bounds each round.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_crdt::base::backoff::Backoff;
use starling_crdt::base::id::Topic;
use tokio::time::Instant;

use crate::network::limits::REGISTRATION_LIFETIME;

/// Delay between a new neighbour and the registration, so that one registration covers neighbours that connect
/// together.
const REGISTER_DELAY: Duration = Duration::from_secs(2);
/// Minimum interval between registrations of one topic.
const REGISTER_SPACING: Duration = Duration::from_secs(30);
/// Renewal interval: a third of the lifetime, so that a registration survives one lost message.
const REGISTER_PERIOD: Duration = Duration::from_secs(REGISTRATION_LIFETIME.as_secs() / 3);
/// Delay between a new neighbour and the first lookup.
const SEARCH_FIRST: Duration = Duration::from_secs(4);
/// Maximum interval between lookups.
const SEARCH_MAX: Duration = Duration::from_secs(600);
/// Maximum tasks per round. The rest wait for the next round.
const TASKS_PER_ROUND_MAX: usize = 4;

/// A directory task that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryTask {
    /// Register as a member of the topic.
    Register(Topic),
    /// Look up the topic's other members.
    Search(Topic),
}

#[derive(Debug)]
struct TopicSchedule {
    last_registered: Option<Instant>,
    register_at: Instant,
    search_at: Instant,
    search_interval: Duration,
}

/// The next registration and lookup time for each topic.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    topics: BTreeMap<Topic, TopicSchedule>,
}

impl Agenda {
    /// Adds a listed topic.
    pub(crate) fn add_topic(&mut self, topic: Topic, now: Instant) {
        let register_at = now + REGISTER_DELAY;
        let search_at = now + SEARCH_FIRST;
        let times =
            TopicSchedule { last_registered: None, register_at, search_at, search_interval: SEARCH_FIRST };
        self.topics.entry(topic).or_insert(times);
    }

    /// Removes a topic.
    pub(crate) fn remove_topic(&mut self, topic: &Topic) {
        self.topics.remove(topic);
    }

    /// Brings registrations and lookups forward after a neighbour with a directory connects, or this node's addresses
    /// change. A returning neighbour may have lost its registrations. The lookup backoff is reset only if the topic's
    /// last registration is at least `REGISTER_SPACING` old, so a flapping neighbour cannot keep lookups frequent.
    pub(crate) fn bring_forward(&mut self, now: Instant) {
        for times in self.topics.values_mut() {
            let earliest = times.last_registered.map_or(now, |last| last + REGISTER_SPACING);
            times.register_at = times.register_at.min(earliest.max(now + REGISTER_DELAY));
            if now >= earliest {
                times.search_interval = SEARCH_FIRST;
                times.search_at = times.search_at.min(now + SEARCH_FIRST);
            }
        }
    }

    /// Returns the tasks that are due. `needs_members` returns true for a topic that needs more members. `jitter` supplies
    /// jitter from 0 to 1 for each new deadline, so that nodes that start together do not query together.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        needs_members: impl Fn(&Topic) -> bool,
        mut jitter: impl FnMut() -> f64,
    ) -> Vec<DirectoryTask> {
        let times = self.topics.iter();
        let mut due: Vec<(Instant, DirectoryTask)> = times
            .flat_map(|(topic, times)| {
                [
                    (times.register_at, DirectoryTask::Register(*topic)),
                    (times.search_at, DirectoryTask::Search(*topic)),
                ]
            })
            .filter(|(at, _)| *at <= now)
            .collect();
        // Most overdue first, so that no topic starves.
        due.sort_by_key(|(at, _)| *at);
        due.truncate(TASKS_PER_ROUND_MAX);
        let mut jittered = |period: Duration| now + period.mul_f64(0.75 + 0.25 * jitter());
        due.retain(|(_, due_task)| {
            let (DirectoryTask::Register(topic) | DirectoryTask::Search(topic)) = due_task;
            let Some(times) = self.topics.get_mut(topic) else { return false };
            if let DirectoryTask::Register(_) = due_task {
                times.last_registered = Some(now);
                times.register_at = jittered(REGISTER_PERIOD);
                return true;
            }
            times.search_at = jittered(times.search_interval);
            times.search_interval = Backoff::new(SEARCH_FIRST, SEARCH_MAX).after(times.search_interval);
            needs_members(topic)
        });
        due.into_iter().map(|(_, due_task)| due_task).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Topic = Topic([1; 32]);

    /// Polls the agenda twice a second for `seconds` seconds and collects the tasks.
    fn run(
        agenda: &mut Agenda,
        start: Instant,
        seconds: u64,
        needs_members: bool,
    ) -> Vec<(u64, DirectoryTask)> {
        let ticks = (0..seconds * 2).map(|half| start + Duration::from_millis(half * 500));
        let mut done = Vec::new();
        for now in ticks {
            let due = agenda.due(now, |_| needs_members, || 1.0);
            done.extend(due.into_iter().map(|due_task| ((now - start).as_secs(), due_task)));
        }
        done
    }

    #[test]
    fn searches_grow_rarer_and_stop_where_nothing_is_lacking() {
        let start = Instant::now();
        let mut agenda = Agenda::default();
        agenda.add_topic(TOPIC, start);
        let done = run(&mut agenda, start, 3_600, true);
        let searches: Vec<u64> = done
            .iter()
            .filter(|(_, due_task)| *due_task == DirectoryTask::Search(TOPIC))
            .map(|(at, _)| *at)
            .collect();
        assert_eq!(searches[..5], [4, 8, 16, 32, 64]);
        assert!(searches.windows(2).all(|pair| pair[1] - pair[0] <= SEARCH_MAX.as_secs()));
        assert!(searches.len() < 20, "{searches:?}");

        let mut agenda = Agenda::default();
        agenda.add_topic(TOPIC, start);
        let done = run(&mut agenda, start, 3_600, false);
        assert!(done.iter().all(|(_, due_task)| *due_task == DirectoryTask::Register(TOPIC)), "{done:?}");
        let longest = REGISTRATION_LIFETIME.as_secs() / 2;
        assert!(done.windows(2).all(|pair| pair[1].0 - pair[0].0 < longest), "renewed in time: {done:?}");
    }

    #[test]
    fn a_new_neighbour_brings_both_forward_but_many_at_once_only_once() {
        let start = Instant::now();
        let mut agenda = Agenda::default();
        agenda.add_topic(TOPIC, start);
        run(&mut agenda, start, 300, true);
        let later = start + Duration::from_secs(300);
        (0..50).for_each(|_| agenda.bring_forward(later));
        let done = run(&mut agenda, later, 7, true);
        assert_eq!(done, [(2, DirectoryTask::Register(TOPIC)), (4, DirectoryTask::Search(TOPIC))]);
    }

    #[test]
    fn a_neighbour_that_comes_and_goes_does_not_keep_the_searches_frequent() {
        let start = Instant::now();
        let mut agenda = Agenda::default();
        agenda.add_topic(TOPIC, start);
        let mut searches = 0;
        for turn in 0..120 {
            let now = start + Duration::from_secs(turn * 5);
            agenda.bring_forward(now);
            let done = run(&mut agenda, now, 5, true);
            searches += done.iter().filter(|(_, due_task)| *due_task == DirectoryTask::Search(TOPIC)).count();
        }
        assert!(searches < 20, "{searches} in ten minutes");
    }

    #[test]
    fn many_topics_take_turns() {
        let start = Instant::now();
        let mut agenda = Agenda::default();
        (0..90).for_each(|topic| agenda.add_topic(Topic([topic; 32]), start));
        let late = start + Duration::from_secs(60);
        assert_eq!(agenda.due(late, |_| true, || 0.5).len(), TASKS_PER_ROUND_MAX);
        let done = run(&mut agenda, late, 30, true);
        for topic in (0..90).map(|topic| Topic([topic; 32])) {
            assert!(done.iter().any(|(_, due_task)| *due_task == DirectoryTask::Search(topic)));
        }
    }
}
