//! Tests the first command of an isolated host as its partition heals, in a drill.
//!
//! The host may not know yet that its edits are overdue. Nothing here waits for the members to agree. If a command says
//! that writes are delivered, the drill acts on that at once.
//!
//! The step chooses the command: a write, a write with `--confirm`, `wait` or `space leave`. A confirmed write must be
//! on another member: shown, in a conflict or in quarantine. If `wait` or `space leave` succeeds, the operator destroys
//! and replaces the host, so a write that it had not delivered is found missing later.
//!
//! An *unguarded token* is a unique value that the host may write before it knows of every revocation.

use serde_json::json;
use starling_api::ExitCode as Exit;
use tokio::time::sleep;

use super::Halt;
use super::agreement::Agreement;
use super::documents::{self, Documents};
use super::effects::Outcome;
use super::model::{Atom, Edit, Place};
use super::reading::{self, DATA, Listing, POLL};
use super::site::Site;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::scenario::drill::{Arrival, Step};

pub(super) struct Returning<'a, 'b> {
    pub(super) site: &'a Site<'b>,
    pub(super) agreement: &'a Agreement,
    pub(super) step: Step,
    pub(super) host: usize,
    /// A host of the main side.
    pub(super) peer: usize,
    /// The network's handle for the partition.
    pub(super) cut: u64,
}

impl Returning<'_, '_> {
    /// Ends the partition. Returns true if the host has reported that it can be destroyed.
    pub(super) async fn arrive(&self, documents: &mut Documents) -> Result<bool, Halt> {
        match self.step.then {
            Arrival::Nothing => self.site.reconnect(self.cut),
            Arrival::Write => self.write(documents).await?,
            Arrival::Confirm => self.confirm(documents).await?,
            Arrival::Wait => {
                return self
                    .hand_over(&["wait", "--timeout", "10s"], [Outcome::WaitPassed, Outcome::WaitFailed])
                    .await;
            }
            Arrival::Leave => {
                return self
                    .hand_over(&["space", "leave", "--yes"], [Outcome::LeavePassed, Outcome::LeaveFailed])
                    .await;
            }
        }
        Ok(false)
    }

    fn name(&self) -> String {
        documents::name(self.step.document)
    }

    async fn list(&self, host: usize) -> Result<Listing, Halt> {
        Ok(reading::list(self.site, host, self.step.space, DATA).await?)
    }

    /// Waits until the host's document has other heads than `before`, or the peer's has those.
    async fn until_changed(&self, before: &Listing) -> Result<(), Halt> {
        let since = self.agreement.now();
        let name = self.name();
        while self.list(self.host).await?.heads(&name) == before.heads(&name)
            && self.list(self.peer).await?.heads(&name) != before.heads(&name)
        {
            if self.agreement.is_overdue(since) {
                return Err(Halt::stuck(self.host, "does not sync after a partition"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Writes as soon as the other side's changes show. It takes a field that they did not replace, so the result does
    /// not depend on how many have arrived.
    async fn write(&self, documents: &mut Documents) -> Result<(), Halt> {
        let name = self.name();
        let key = (self.step.space, name.clone());
        let own = self.list(self.host).await?;
        let theirs = self.list(self.peer).await?;
        self.site.reconnect(self.cut);
        let Some((value, other)) = own.value(&name).zip(theirs.value(&name)) else { return Ok(()) };
        let is_free = |place: Place| {
            !documents.has_replaced(&key, 0, place)
                && [value, other].iter().all(|it| it.get(place.field()).is_some())
        };
        let (pointer, atom, edit) =
            if is_free(Place::Flag) && (value["flag"] != other["flag"] || !is_free(Place::List)) {
                let atom = Atom::Word(if value["flag"] == "on" { "off" } else { "on" }.into());
                ("/flag", atom.clone(), Edit::Set(vec![(Place::Flag, Some(atom))]))
            } else if is_free(Place::List) {
                let atom = documents.unguarded_token();
                ("/list/-", atom.clone(), Edit::Add(Place::List, atom))
            } else {
                return Ok(());
            };
        self.until_changed(&own).await?;
        let verb = if matches!(edit, Edit::Add(..)) { "insert" } else { "set" };
        let command = [verb, &name, pointer, &json!(atom.to_string()).to_string(), "--output", "json"];
        let output = self.site.run_in(self.host, self.step.space, &command).await?;
        documents.write_on_return(key, self.host, edit, self.site.capture(&output, "heads")?);
        self.agreement.count(Outcome::WriteOnReturn);
        Ok(())
    }

    /// Ends the partition while a write waits for its confirmation.
    async fn confirm(&self, documents: &mut Documents) -> Result<(), Halt> {
        let Self { site, agreement, host, step: Step { space, .. }, .. } = *self;
        let name = self.name();
        let atom = documents.unguarded_token();
        let value = Place::Name.json(&atom);
        let command = [
            "set",
            &name,
            "/name",
            &value.to_string(),
            "--confirm",
            "1",
            "--timeout",
            "80s",
            "--output",
            "json",
        ];
        let is_written = async || {
            self.list(host).await.is_ok_and(|own| own.value(&name).is_some_and(|it| it["name"] == value))
        };
        let reconnect = async {
            agreement
                .until(host, "does not show its own write", is_written)
                .await
                .map(|()| site.reconnect(self.cut))
        };
        let (output, ()) = tokio::try_join!(site.attempt_in(host, space, &command), reconnect)?;
        let output = output.succeeded_or(&[Exit::Unconfirmed])?;
        let edit = Edit::Set(vec![(Place::Name, Some(atom.clone()))]);
        documents.write_on_return((space, name.clone()), host, edit, site.capture(&output, "heads")?);
        if !output.is_success() {
            agreement.count(Outcome::ConfirmFailed);
            return if self.lists(host, &atom).await? { Ok(()) } else { output.succeeded().map(drop) };
        }
        agreement.count(Outcome::ConfirmPassed);
        // A reading can miss an edit as it moves between the document and the quarantine, so there are two.
        for other in agreement.hosts(site, space, 0).repeat(2).into_iter().filter(|other| *other != host) {
            let evidence = reading::evidence(site, (other, space), &self.list(other).await?, &name).await?;
            let mut values = evidence.shown.iter().chain(evidence.conflicts.iter().map(|(_, value)| value));
            if values.any(|value| value.atoms().any(|shown| *shown == atom))
                || self.lists(other, &atom).await?
            {
                return Ok(());
            }
        }
        agreement.report(
            Finding::at(
                Property::ConfirmedWritesStay,
                host,
                format!("has confirmed {atom}, which no other member has"),
            )
            .in_document(&name),
        );
        Ok(())
    }

    async fn lists(&self, host: usize, atom: &Atom) -> Result<bool, Halt> {
        let items = reading::quarantine(self.site, host, self.step.space).await?;
        Ok(items.iter().any(|item| item.reason.contains(&atom.to_string())))
    }

    /// Repeats a command until it succeeds, or fails for edits that the host lists.
    async fn hand_over(&self, command: &[&str], [passed, failed]: [Outcome; 2]) -> Result<bool, Halt> {
        let since = self.agreement.now();
        self.site.reconnect(self.cut);
        loop {
            let output = self.site.attempt_in(self.host, self.step.space, command).await?;
            let output = output.succeeded_or(&[Exit::Unconfirmed, Exit::Precondition])?;
            if output.is_success() || self.agreement.is_overdue(since) {
                output.succeeded()?;
                self.agreement.count(passed);
                return Ok(true);
            }
            let is_held = output.stderr.contains("quarantine")
                && !reading::quarantine(self.site, self.host, self.step.space).await?.is_empty();
            if is_held {
                self.agreement.count(failed);
                return Ok(false);
            }
        }
    }
}
