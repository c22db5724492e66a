//! Workload generation. All writes are planned before the run, from the scenario and the seed alone.

use std::collections::BTreeMap;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, LocalRequest, Write};

use crate::scenario::layout::{self, Layout, SHARED, SpacePlan};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};
use crate::scenario::selector::some_of;
use crate::scenario::workload::WRITES_MAX;
use crate::scenario::{Behaviour, Scenario, Span, Workload};
use crate::world::founding::document_name;
use crate::world::link::ppm;
use crate::world::queue::{MILLISECOND, SECOND, Time};

/// Number of distinct map keys written in each document.
const MEMBERS: u64 = 20;
/// Maximum delay between a write and the one that conflicts with it.
const CONFLICT_WITHIN: Time = 50 * MILLISECOND;
/// Maximum delay between a request and its retry.
const RETRY_WITHIN: Time = 3 * SECOND;

/// A write to be submitted during the run.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedWrite {
    /// Submission time.
    pub at: Time,
    /// The node that receives it.
    pub node: usize,
    /// The document's index.
    pub document: u32,
    /// The edit.
    pub what: PlannedEdit,
    /// Its number in the run. A retry has the same number as the original.
    pub number: u64,
    /// True if it retries an earlier request.
    pub repeats: bool,
}

/// The edit that a planned write makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannedEdit {
    /// Sets the map entry with this number.
    Map(u64),
    /// Appends to the list.
    List,
    /// Replaces the text.
    Text,
    /// Adds to the counter.
    Counter(i64),
}

/// A node that writes, and the number of the first document that it writes in one space.
#[derive(Clone, Copy)]
struct Writer {
    node: usize,
    first_document: u32,
}

/// Plans all writes of a run, in time order.
pub fn plan(scenario: &Scenario, seed: u64) -> Vec<PlannedWrite> {
    plan_spaces(scenario, &layout::spaces(scenario), seed)
}

/// Plans the writes of all spaces, in time order. Each workload has its own random streams.
pub(crate) fn plan_spaces(scenario: &Scenario, spaces: &[SpacePlan], seed: u64) -> Vec<PlannedWrite> {
    let chance = RandomSource::new(seed);
    let mut all = Vec::new();
    for (stream, spaces) in (0..).zip(spaces.chunk_by(|one, other| one.table == other.table)) {
        let workload = spaces[0].workload(scenario);
        let writers = selected(scenario, workload, spaces, &mut chance.stream(Purpose::Workload, 1, stream));
        let numbered = all.iter().map(|write: &PlannedWrite| write.number).max().unwrap_or(0);
        let writes =
            plan_workload(workload, scenario.duration, &writers, chance.stream(Purpose::Workload, 0, stream));
        all.extend(writes.into_iter().map(|write| PlannedWrite { number: numbered + write.number, ..write }));
    }
    all.sort_by_key(|write| (write.at, write.number, write.repeats));
    all
}

/// The honest nodes that a workload selects, once for each of `spaces` in which they can write.
fn selected(
    scenario: &Scenario,
    workload: &Workload,
    spaces: &[SpacePlan],
    draws: &mut RandomStream,
) -> Vec<Writer> {
    let in_spaces = |node: usize| {
        let firsts = spaces.iter().filter_map(move |space| space.first_document_of(node));
        firsts.map(move |first_document| Writer { node, first_document })
    };
    let plans = scenario.nodes();
    let mut nodes = workload.writers.candidates(scenario);
    nodes.retain(|node| {
        plans[*node].group.behaviour == Behaviour::Honest && in_spaces(*node).next().is_some()
    });
    some_of(&mut nodes, &workload.writers, draws);
    nodes.into_iter().flat_map(in_spaces).collect()
}

fn plan_workload(
    workload: &Workload,
    duration: Span,
    writers: &[Writer],
    mut draws: RandomStream,
) -> Vec<PlannedWrite> {
    let until = workload.until.unwrap_or(duration).0.min(duration.0);
    if writers.is_empty() || workload.documents == 0 || workload.rate <= 0.0 {
        return Vec::new();
    }
    let mut rivals: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    writers.iter().for_each(|writer| rivals.entry(writer.first_document).or_default().push(writer.node));
    let mean = (1e6 / workload.rate).max(1.0) as Time;
    let weights = weights(workload.documents, workload.skew);
    let mix = workload.mix;
    let kinds = [mix.map, mix.list, mix.text, mix.counter].map(u64::from);
    let mut at = workload.from.0;
    let mut number = 0;
    let mut all = Vec::new();
    loop {
        at += draws.exponential(mean).max(1);
        // Lint limits only the expected number of writes, so allow for random variation.
        if at >= until || all.len() >= 2 * WRITES_MAX {
            break;
        }
        number += 1;
        let Writer { node, first_document } = *draws.pick(writers).unwrap_or(&writers[0]);
        let document = first_document + chosen(&weights, draws.next());
        let what = match weighted(&kinds, &mut draws) {
            0 => PlannedEdit::Map(draws.below(MEMBERS)),
            1 => PlannedEdit::List,
            2 => PlannedEdit::Text,
            _ => PlannedEdit::Counter(draws.between(1, 9) as i64),
        };
        let write = PlannedWrite { at, node, document, what, number, repeats: false };
        if draws.happens(ppm(workload.retries)) {
            let at = at + draws.between(1, RETRY_WITHIN);
            all.push(PlannedWrite { at, repeats: true, ..write.clone() });
        }
        if draws.happens(ppm(workload.conflicts)) {
            let node = *draws.pick(&rivals[&first_document]).unwrap_or(&node);
            number += 1;
            let at = at + draws.below(CONFLICT_WITHIN);
            all.push(PlannedWrite { at, node, number, ..write.clone() });
        }
        all.push(write);
    }
    all.retain(|write| write.at < until + RETRY_WITHIN);
    all
}

/// The nodes that write in the shared space.
pub(crate) fn writers(scenario: &Scenario, layout: &Layout, chance: &RandomSource) -> Vec<usize> {
    let shared = std::slice::from_ref(&layout.spaces[SHARED]);
    let writers = selected(scenario, &scenario.workload, shared, &mut chance.stream(Purpose::Workload, 1, 0));
    writers.into_iter().map(|writer| writer.node).collect()
}

/// Cumulative Zipf weights of the documents, scaled to a total of 2^32.
fn weights(documents: u32, skew: f64) -> Vec<u64> {
    // Round the exponent to quarters, so that the power needs only multiplication and square roots. Unlike `powf`,
    // these give the same result on every machine.
    let quarters = (skew.clamp(0.0, 4.0) * 4.0).round() as i32;
    let weight = |rank: u32| {
        let root = f64::from(rank + 1).sqrt().sqrt();
        1.0 / (0..quarters).fold(1.0, |power, _| power * root)
    };
    let all: f64 = (0..documents).map(weight).sum();
    let mut sum = 0.0;
    (0..documents)
        .map(|rank| {
            sum += weight(rank);
            (sum / all * 4_294_967_296.0) as u64
        })
        .collect()
}

fn chosen(weights: &[u64], draw: u64) -> u32 {
    let draw = draw >> 32;
    weights.partition_point(|sum| *sum <= draw).min(weights.len() - 1) as u32
}

fn weighted(weights: &[u64; 4], draws: &mut RandomStream) -> usize {
    let mut left = draws.below(weights.iter().sum::<u64>().max(1));
    for (index, weight) in weights.iter().enumerate() {
        if left < *weight {
            return index;
        }
        left -= weight;
    }
    0
}

impl PlannedWrite {
    /// The write's request ID.
    pub fn request_id(&self) -> String {
        format!("sim-{}", self.number)
    }

    /// A value of about `bytes` bytes that is unique to this write.
    pub fn value(&self, bytes: u64) -> String {
        let mut value = format!("w{}-", self.number);
        let missing = (bytes as usize).saturating_sub(value.len());
        value.extend((0..missing).map(|place| char::from(b'a' + ((place as u64 + self.number) % 26) as u8)));
        value
    }

    /// Builds the request, with a value of about `bytes` bytes.
    pub fn request(&self, space: SpaceId, bytes: u64) -> LocalRequest {
        self.request_to(space, document_name(self.document), bytes)
    }

    /// Like [`Self::request`], for a document that may have a prefix or be in a further space.
    pub(crate) fn request_to(&self, space: SpaceId, document: DocumentName, bytes: u64) -> LocalRequest {
        let value = self.value(bytes);
        let pointer = |text: &str| text.parse().expect("a pointer of plain words");
        let edit = match self.what {
            PlannedEdit::Map(member) => {
                Edit::Set { pointer: pointer(&format!("/map/k{member}")), value: text(&value) }
            }
            PlannedEdit::List => Edit::Set { pointer: pointer("/list/-"), value: text(&value) },
            PlannedEdit::Text => {
                let json = format!("{{\"$text\":\"{value}\"}}");
                Edit::Set { pointer: pointer("/text"), value: json.parse_json() }
            }
            PlannedEdit::Counter(by) => Edit::Increment { pointer: pointer("/counter"), by },
        };
        LocalRequest::write(Write {
            space,
            document,
            edit,
            condition: Condition::default(),
            request_id: Some(self.request_id()),
        })
    }
}

fn text(value: &str) -> Json {
    format!("\"{value}\"").parse_json()
}

trait ParseJson {
    fn parse_json(&self) -> Json;
}

impl ParseJson for String {
    fn parse_json(&self) -> Json {
        Json::parse(self).expect("letters, digits and a dash in quotes")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn writers_are_drawn_from_the_seed() {
        let text = "version = 1\nname = \"s\"\nsummary = \"s\"\nlearn = \"l\"\nduration = \"1m\"\n\
                    [[group]]\nname = \"n\"\ncount = 6\n[workload]\nwriters = { random = 2 }\n\
                    [expect]\nno_lost_writes = true\n";
        let loaded = crate::scenario::load_text("s.toml", text, None);
        let scenario = loaded.unwrap_or_else(|found| panic!("{found:#?}")).scenario;
        let writers =
            |seed: u64| -> BTreeSet<usize> { plan(&scenario, seed).iter().map(|write| write.node).collect() };
        let drawn: BTreeSet<BTreeSet<usize>> = (1..=20).map(writers).collect();
        assert!(drawn.len() > 5 && drawn.iter().all(|writers| writers.len() == 2), "{drawn:?}");
    }

    #[test]
    fn skew_prefers_the_first_documents_and_none_is_even() {
        let even = weights(4, 0.0);
        assert_eq!(even, [1 << 30, 2 << 30, 3 << 30, 4 << 30]);
        let skewed = weights(4, 1.0);
        assert!(skewed[0] > 2_000_000_000 && skewed[3] > 4_294_967_000, "{skewed:?}");
        assert_eq!(chosen(&skewed, 0), 0);
        assert_eq!(chosen(&skewed, u64::MAX), 3);
    }
}
