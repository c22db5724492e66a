//! Limits failed logins at a proxy, without cutting off the targets that work.
//!
//! Squid answers 407 both to a wrong password and to a valid user who may not reach one target. So a rejection pauses
//! only the targets that have not accepted the login.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use starling_crdt::base::locks::lock;
use tokio::time::Instant;

/// The first and the longest pause after rejected credentials. Frequent tries could lock the account for every site.
const LOGIN_PAUSE: (Duration, Duration) = (Duration::from_secs(2 * 60), Duration::from_secs(16 * 60));
/// Most targets remembered of each kind. Further ones count as untried.
const TARGETS_MAX: usize = 1_024;

/// The outcomes of logins at one proxy. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logins(Arc<Mutex<Outcomes>>);

#[derive(Debug, Default)]
struct Outcomes {
    accepted: BTreeSet<String>,
    rejected: BTreeSet<String>,
    last: Option<Rejection>,
}

#[derive(Debug)]
struct Rejection {
    at: Instant,
    pause: Duration,
    message: String,
    /// True if a target that had accepted the login was rejected in this pause.
    had_accepted: bool,
    /// True if the pause has held back an untried target. That one goes first, or a forbidden target could take every turn.
    has_untried: bool,
}

impl Logins {
    fn lock(&self) -> MutexGuard<'_, Outcomes> {
        lock(&self.0)
    }

    /// Repeats the last rejection until the next try of `target` is due.
    pub(crate) fn check(&self, target: &str, now: Instant) -> io::Result<()> {
        let Outcomes { accepted, rejected, last } = &mut *self.lock();
        let Some(last) = last.as_mut().filter(|_| !accepted.contains(target)) else { return Ok(()) };
        last.has_untried |= !rejected.contains(target);
        let pause = if last.has_untried && rejected.contains(target) { 2 * last.pause } else { last.pause };
        if now < last.at + pause { Err(io::Error::other(last.message.clone())) } else { Ok(()) }
    }

    pub(super) fn accepted(&self, target: &str) {
        let mut outcomes = self.lock();
        outcomes.rejected.remove(target);
        // Each target ends a pause only once, because the proxy may ask no password for it.
        if outcomes.accepted.len() < TARGETS_MAX && outcomes.accepted.insert(target.to_owned()) {
            outcomes.last = None;
        }
    }

    pub(super) fn rejected(&self, target: &str, message: String, now: Instant) {
        let Outcomes { accepted, rejected, last } = &mut *self.lock();
        let mut had_accepted = accepted.remove(target);
        if rejected.len() < TARGETS_MAX {
            rejected.insert(target.to_owned());
        }
        let pause = match &*last {
            None => LOGIN_PAUSE.0,
            // Dials that were already in progress count as one try.
            Some(last) if now < last.at + last.pause => {
                // Two such targets in a row suggest a changed password, which must not be tried on all the others.
                if had_accepted && last.had_accepted {
                    accepted.clear();
                }
                had_accepted |= last.had_accepted;
                last.pause
            }
            Some(last) => LOGIN_PAUSE.1.min(2 * last.pause),
        };
        *last = Some(Rejection { at: now, pause, message, had_accepted, has_untried: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dials each target once a minute. Returns the minutes of the rejections, and of the first success.
    fn dial(logins: &Logins, targets: &[&str], allowed: &str) -> (Vec<u64>, Option<u64>) {
        let start = Instant::now();
        let mut rejections = Vec::new();
        let mut success = None;
        for minute in 0..50 {
            let now = start + Duration::from_secs(60 * minute);
            for target in targets {
                match logins.check(target, now) {
                    Err(_) => assert!(*target != allowed || success.is_none(), "paused in minute {minute}"),
                    Ok(()) if *target == allowed => {
                        logins.accepted(target);
                        success.get_or_insert(minute);
                    }
                    Ok(()) => {
                        (0..3).for_each(|_| logins.rejected(target, String::new(), now));
                        rejections.push(minute);
                    }
                }
            }
        }
        (rejections, success)
    }

    #[test]
    fn rejected_credentials_are_tried_at_growing_intervals() {
        for targets in [&["a"][..], &["a", "b", "c"]] {
            assert_eq!(dial(&Logins::default(), targets, "").0, [0, 2, 6, 14, 30, 46]);
        }
    }

    #[test]
    fn a_forbidden_target_does_not_cut_off_another() {
        assert_eq!(dial(&Logins::default(), &["hub", "a"], "hub"), (vec![0, 2, 6, 14, 30, 46], Some(0)));
        assert_eq!(dial(&Logins::default(), &["a", "hub"], "hub").1, Some(2));
    }

    #[test]
    fn a_changed_password_is_not_tried_on_every_target() {
        let logins = Logins::default();
        let targets = ["a", "b", "c", "d", "e"];
        targets.iter().for_each(|target| logins.accepted(target));
        assert_eq!(dial(&logins, &targets, "").0, [0, 0, 2, 6, 14, 30, 46]);
    }
}
