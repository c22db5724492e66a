//! Runs the CLI commands for one write step of a drill, and returns the equivalent edits for the reference model.
//!
//! A *token* is an atom with a unique number. A later undo finds a write by its change's hash, or by the ID of its
//! *unit*: the writes of one bulk command, such as `batch` or `import`. The caller checks the result.

use serde_json::{Value, json};

use super::Halt;
use super::agreement::Agreement;
use super::model::{Atom, Content, Edit, Place};
use super::site::{Output, Site};
use crate::scenario::drill::{Kind, Step};
use crate::scenario::rng::RandomStream;

/// The argument by which `undo` finds a write.
#[derive(Clone, Debug)]
pub(super) enum Handle {
    Change(String),
    Unit(String),
}

/// Acknowledged writes, in order.
type Written = Vec<(Edit, Option<Handle>)>;

pub(super) struct Writer<'a> {
    step: Step,
    name: &'a str,
    /// The document as the host shows it.
    present: Option<&'a Value>,
    /// The number of the latest unique value.
    number: &'a mut u64,
    draws: RandomStream,
}

impl<'a> Writer<'a> {
    pub(super) fn new(step: Step, name: &'a str, present: Option<&'a Value>, number: &'a mut u64) -> Self {
        Self { step, name, present, number, draws: step.draws() }
    }

    /// The step's kind, or the one that runs instead because the document lacks what it needs.
    pub(super) fn kind(&self) -> Kind {
        match self.step.kind {
            Kind::Insert if !self.has(Place::List) => Kind::Set,
            Kind::Splice if !self.has(Place::Text) => Kind::Set,
            Kind::Resolve if !self.has(Place::Name) => Kind::Put,
            Kind::Patch | Kind::Edit if self.present.is_none() => Kind::Put,
            kind => kind,
        }
    }

    pub(super) async fn run(mut self, site: &mut Site<'_>, agreement: &Agreement) -> Result<Written, Halt> {
        let name = self.name;
        match self.step.kind {
            Kind::Inc => self.increment(site).await,
            Kind::Insert if self.has(Place::List) => {
                let atom = if self.draws.below(2) == 0 { self.token() } else { Atom::Word("tea".into()) };
                let command = ["insert", name, "/list/-", &json!(atom.to_string()).to_string()];
                self.single(site, &command, Edit::Add(Place::List, atom)).await
            }
            Kind::Splice if self.has(Place::Text) => {
                let atom = self.token();
                let command = ["splice", name, "/text", "0", "0", &format!("{atom} ")];
                self.single(site, &command, Edit::Add(Place::Text, atom)).await
            }
            Kind::Insert => self.set(site, "set", Place::List).await,
            Kind::Splice => self.set(site, "set", Place::Text).await,
            Kind::Set => {
                let place =
                    [Place::Counter, Place::Flag, Place::Flag, Place::Name][self.draws.below(4) as usize];
                self.set(site, "set", place).await
            }
            Kind::SetAlways => {
                let word = self.present.and_then(|value| value["flag"].as_str()).unwrap_or("on");
                let command = ["set", name, "/flag", &json!(word).to_string(), "--always"];
                self.single(site, &command, Edit::Always(Place::Flag, Atom::Word(word.into()))).await
            }
            Kind::Resolve if self.has(Place::Name) => self.set(site, "resolve", Place::Name).await,
            Kind::Patch if self.present.is_some() => self.patch(site).await,
            Kind::Edit if self.present.is_some() => self.edit(site, agreement).await,
            Kind::Rm if self.present.is_none() => Ok(Vec::new()),
            Kind::Rm if self.draws.below(2) == 0 => self.single(site, &["rm", name], Edit::Delete).await,
            Kind::Rm => {
                let prefix = site.prefix(self.step.on, name);
                let command = ["rm", "--prefix", &prefix, "--yes", "--output", "json"];
                let output =
                    agreement.attempt_listing(site, (self.step.on, self.step.space), &command).await?;
                let unit = site.capture(&output.succeeded()?, "unit")?;
                Ok(vec![(Edit::Delete, Some(Handle::Unit(unit)))])
            }
            Kind::Batch => {
                let file = site.unused_path("batch");
                let by = self.amount();
                site.write(
                    &file,
                    &json!({ "op": "increment", "doc": name, "pointer": "/count", "by": by }).to_string(),
                )?;
                self.bulk(site, &["batch", &file], Edit::Add(Place::Counter, Atom::Amount(by))).await
            }
            Kind::Import => {
                let directory = site.unused_path("import");
                let (value, edit) = self.whole();
                site.write(&format!("{directory}/{name}.json"), &value)?;
                self.bulk(site, &["import", &directory], edit).await
            }
            _ => {
                let (value, edit) = self.whole();
                self.single(site, &["put", name, &value], edit).await
            }
        }
    }

    fn has(&self, place: Place) -> bool {
        self.present.is_some_and(|value| value.get(place.field()).is_some())
    }

    fn token(&mut self) -> Atom {
        *self.number += 1;
        Atom::token(*self.number)
    }

    /// Equal increments are the ones that a wrong merge counts once.
    fn amount(&mut self) -> i64 {
        [2, 5, 5][self.draws.below(3) as usize]
    }

    /// A value for a field. Only a flag's can be the present one.
    fn atom(&mut self, place: Place) -> Atom {
        match place {
            Place::Flag if self.present.is_some_and(|value| value["flag"] == "on") => {
                Atom::Word("off".into())
            }
            Place::Flag => Atom::Word("on".into()),
            Place::Counter => {
                *self.number += 1;
                Atom::Amount(1_000 * self.number.cast_signed())
            }
            _ => self.token(),
        }
    }

    /// A document with every field.
    fn whole(&mut self) -> (String, Edit) {
        let fields = Place::ALL.map(|place| (place, self.atom(place)));
        let value = Value::from_iter(fields.iter().map(|(place, atom)| (place.field(), place.json(atom))));
        (value.to_string(), Edit::Set(fields.into_iter().map(|(place, atom)| (place, Some(atom))).collect()))
    }

    async fn increment(&mut self, site: &Site<'_>) -> Result<Written, Halt> {
        let by = self.amount();
        self.single(
            site,
            &["inc", self.name, "/count", &by.to_string()],
            Edit::Add(Place::Counter, Atom::Amount(by)),
        )
        .await
    }

    async fn set(&mut self, site: &Site<'_>, verb: &str, place: Place) -> Result<Written, Halt> {
        let atom = self.atom(place);
        let command = [verb, self.name, &place.pointer(), &place.json(&atom).to_string()];
        self.single(site, &command, Edit::Set(vec![(place, Some(atom))])).await
    }

    /// Removes a unique list element, or else a field.
    async fn patch(&mut self, site: &Site<'_>) -> Result<Written, Halt> {
        let list = self.present.and_then(|value| value["list"].as_array()).into_iter().flatten();
        let atoms = list.filter_map(|element| Content::at("/list", element).atoms().next().cloned());
        let unique = atoms.enumerate().find(|(_, atom)| atom.number().is_some());
        let place = [Place::Counter, Place::Name][self.draws.below(2) as usize];
        let (patch, edit) = match unique.filter(|_| self.draws.below(2) == 0) {
            Some((index, atom)) => {
                (json!([{ "op": "remove", "path": format!("/list/{index}") }]), Edit::Remove(atom))
            }
            None if self.has(place) => (json!({ place.field(): null }), Edit::Set(vec![(place, None)])),
            None => return Ok(Vec::new()),
        };
        self.single(site, &["patch", self.name, &patch.to_string()], edit).await
    }

    /// Changes the name in an editor, or with `put --base` after an increment that the base lacks.
    async fn edit(&mut self, site: &mut Site<'_>, agreement: &Agreement) -> Result<Written, Halt> {
        let mut value = self.present.cloned().unwrap_or_default();
        let atom = self.token();
        value[Place::Name.field()] = Place::Name.json(&atom);
        let Step { on, space, .. } = self.step;
        let edit = Edit::Set(vec![(Place::Name, Some(atom))]);
        if self.draws.below(2) == 0 {
            let file = site.unused_path("edited");
            site.write(&file, &value.to_string())?;
            site.edit(on, &file, &[self.name, "--space", &site.secrets.spaces[space].name])
                .await?
                .succeeded()?;
            return Ok(vec![(edit, None)]);
        }
        let list = ["ls", self.name, "--output", "json"];
        let read = agreement.attempt_listing(site, (on, space), &list).await?.succeeded()?;
        let base = site.capture(&read, "items[0].heads")?;
        let mut written = self.increment(site).await?;
        site.run_in(on, space, &["put", self.name, &value.to_string(), "--base", &base]).await?;
        written.push((edit, None));
        Ok(written)
    }

    async fn execute(&self, site: &Site<'_>, command: &[&str]) -> Result<Output, Halt> {
        site.run_in(self.step.on, self.step.space, &[command, &["--output", "json"]].concat()).await
    }

    async fn single(&self, site: &Site<'_>, command: &[&str], edit: Edit) -> Result<Written, Halt> {
        let heads = site.capture(&self.execute(site, command).await?, "heads")?;
        Ok(vec![(edit, Some(heads).filter(|heads| !heads.contains(',')).map(Handle::Change))])
    }

    async fn bulk(&self, site: &Site<'_>, command: &[&str], edit: Edit) -> Result<Written, Halt> {
        Ok(vec![(edit, Some(Handle::Unit(site.capture(&self.execute(site, command).await?, "unit")?)))])
    }
}
