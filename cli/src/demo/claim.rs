//! The assertions of `starling demo`, called claims: a sentence to print, and a check that must pass within a deadline.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant};

use serde::Serialize;
use starling_api::client::ClientError;

use super::world::World;

/// The observation that supports a claim, or the reason it failed.
pub(super) type Evidence = Result<String, Refuted>;

/// A running check.
pub(super) type Checking<'a> = Pin<Box<dyn Future<Output = Evidence> + 'a>>;

/// One stage of the demo.
pub(super) struct Act {
    /// The heading.
    pub(super) title: &'static str,
    /// One sentence on what happens and why it matters.
    pub(super) sentence: &'static str,
    /// The claims, in order.
    pub(super) claims: &'static [Claim],
}

/// One claim.
pub(super) struct Claim {
    /// The stable name used in JSON output.
    pub(super) name: &'static str,
    /// The sentence shown to the user.
    pub(super) description: &'static str,
    /// The check's timeout.
    pub(super) within: Duration,
    /// Performs the step and checks its result.
    pub(super) check: for<'a> fn(&'a mut World) -> Checking<'a>,
}

/// The reason a claim failed.
#[derive(Debug)]
pub(super) struct Refuted(String);

/// The result of a check. In JSON: `{claim, ok, took_ms, detail}`.
#[derive(Debug, Serialize)]
pub(super) struct Checked {
    /// The claim's name.
    pub(super) claim: &'static str,
    /// True if the claim holds.
    pub(super) ok: bool,
    /// Duration of the check.
    pub(super) took_ms: u64,
    /// The observation, or the reason for the failure.
    pub(super) detail: String,
    /// The claim's sentence, for text output.
    #[serde(skip)]
    pub(super) description: &'static str,
}

impl Claim {
    /// Checks the claim within its deadline.
    pub(super) async fn check(&self, world: &mut World) -> Checked {
        let started = Instant::now();
        world.observe("nothing yet");
        let outcome = tokio::time::timeout(self.within, (self.check)(world)).await;
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let (ok, detail) = match outcome {
            Ok(Ok(detail)) => (true, detail),
            Ok(Err(Refuted(why))) => (false, why),
            Err(_) => {
                let seconds = self.within.as_secs();
                (false, format!("missed its deadline of {seconds} s; last seen: {}", world.observed()))
            }
        };
        Checked { claim: self.name, ok, took_ms, detail, description: self.description }
    }
}

impl Refuted {
    /// Creates a failure from the unexpected observation.
    pub(super) fn because(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl From<ClientError> for Refuted {
    fn from(error: ClientError) -> Self {
        Self(error.to_string())
    }
}

impl From<std::io::Error> for Refuted {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}

impl fmt::Display for Refuted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Claim, Refuted};
    use crate::demo::cluster::Cluster;
    use crate::demo::world::World;

    fn world() -> World {
        World::new(Cluster::new().unwrap())
    }

    fn claim(within: Duration, check: for<'a> fn(&'a mut World) -> super::Checking<'a>) -> Claim {
        Claim { name: "n", description: "s", within, check }
    }

    #[tokio::test]
    async fn a_timed_out_claim_fails_with_the_last_observation() {
        let late = claim(Duration::from_millis(5), |world| {
            Box::pin(async move {
                world.observe("three of five");
                std::future::pending().await
            })
        });
        let checked = late.check(&mut world()).await;
        assert!(!checked.ok);
        assert!(
            checked.detail.contains("deadline") && checked.detail.contains("three of five"),
            "{}",
            checked.detail
        );
    }

    #[tokio::test]
    async fn failed_and_passed_claims_are_reported() {
        let second = Duration::from_secs(1);
        let refuted =
            claim(second, |_| Box::pin(async { Err(Refuted::because("no")) })).check(&mut world()).await;
        assert!(!refuted.ok && refuted.detail == "no");
        let shown = claim(second, |_| Box::pin(async { Ok("yes".to_owned()) })).check(&mut world()).await;
        let json = serde_json::to_value(&shown).unwrap();
        assert_eq!(json["claim"], "n");
        assert_eq!(json["ok"], true);
        assert_eq!(json["detail"], "yes");
        assert!(json["took_ms"].is_u64() && json.as_object().unwrap().len() == 4);
    }
}
