//! Property 3: no acknowledged write is lost. It is in its document, or quarantined with a reason.

use std::collections::BTreeSet;

use super::Finding;
use super::Property;

/// The final state of one acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fate {
    /// Its number.
    pub number: u64,
    /// The node that made it.
    pub author: usize,
    /// The document.
    pub document: String,
    /// Time of the acknowledgement.
    pub acknowledged: u64,
    /// True if its author holds it.
    pub at_author: bool,
    /// Number of honest nodes that hold it.
    pub holders: usize,
    /// True if it was lost with a destroyed disk and no honest node holds it.
    pub excused: bool,
}

/// Checks that an acknowledged write is still held, including by its author.
pub fn check(fate: &Fate) -> Option<Finding> {
    if fate.excused || (fate.at_author && fate.holders > 0) {
        return None;
    }
    let words = if fate.holders == 0 {
        format!("acknowledged write {} is missing from every node", fate.number)
    } else {
        format!("acknowledged write {} is gone from the node that acknowledged it", fate.number)
    };
    Some(
        Finding::at(Property::Durability, fate.author, words)
            .in_document(&fate.document)
            .since(fate.acknowledged),
    )
}

/// Changes that a node stores but does not show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hidden {
    /// The node.
    pub node: usize,
    /// The document.
    pub document: String,
    /// Sequence numbers of the changes that have no quarantine reason.
    pub without_reason: Vec<u64>,
}

/// Reports a stored change that is neither shown nor quarantined with a reason.
pub fn check_hidden(hidden: &Hidden) -> Option<Finding> {
    let seq = hidden.without_reason.first()?;
    let words = format!("stores an actor's change {seq}, but neither shows nor quarantines it");
    Some(Finding::at(Property::Durability, hidden.node, words).in_document(&hidden.document))
}

/// A gossiped change that a node accepted but does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vanished {
    /// The receiving node.
    pub node: usize,
    /// The document.
    pub document: String,
    /// The node that made the change.
    pub author: usize,
    /// The write's number.
    pub write: u64,
    /// The sender's name.
    pub from: String,
    /// A dependency that the node lacked at the time: its write number and its author's name.
    pub before: Option<(u64, String)>,
}

/// Reports a change that a node accepted and then lost. No peer will send it again.
pub fn check_vanished(vanished: &Vanished) -> Finding {
    let Vanished { node, document, author, write, from, before } = vanished;
    let words = match before {
        Some((rests_on, by)) => format!(
            "received write {write} of {{other}} from {from} before write {rests_on} of {by}, which it depends on, \
             accepted it and then lost it"
        ),
        None => {
            format!("received write {write} of {{other}} from {from}, accepted it, but does not hold it")
        }
    };
    Finding::at(Property::Durability, *node, words).in_document(document).about(*author)
}

/// The location in a document that a write sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// The map entry with this number.
    Member(u64),
    /// An item of the list.
    Item,
    /// The whole text.
    Text,
}

/// An acknowledged write whose change a node shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The location of its value.
    pub place: Place,
    /// Its value, which is unique to the write.
    pub value: String,
    /// True if the node also shows a causally later write to the same location.
    pub replaced: bool,
    /// True if its node's disk was destroyed or rolled back, so a retry may have applied it twice.
    pub may_repeat: bool,
}

/// A document as read at one node, with the writes to check it against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The node.
    pub node: usize,
    /// The document.
    pub document: String,
    /// Its JSON.
    pub json: serde_json::Value,
    /// The acknowledged writes that it must reflect.
    pub effects: Vec<Effect>,
    /// Values of unacknowledged writes, which may or may not be present.
    pub perhaps: Vec<(Place, String)>,
    /// Every value that a client tried to write to the document.
    pub asked: BTreeSet<(Place, String)>,
}

/// Checks a document's JSON against the writes in its history.
pub fn check_shown(reading: &Reading) -> Vec<Finding> {
    let found =
        |words: String| Finding::at(Property::Durability, reading.node, words).in_document(&reading.document);
    let mut findings = Vec::new();
    let items: Vec<&str> = reading
        .json
        .get("list")
        .and_then(|list| list.as_array())
        .into_iter()
        .flatten()
        .filter_map(|item| item.as_str())
        .collect();
    findings.extend(invented(reading, &items).map(found));
    let mut places: Vec<Place> = reading.effects.iter().map(|effect| effect.place).collect();
    places.sort_unstable();
    places.dedup();
    for place in places {
        match place {
            Place::Item => {
                let listed = reading.effects.iter().filter(|effect| effect.place == Place::Item);
                for effect in listed {
                    let times = items.iter().filter(|item| **item == effect.value).count();
                    if times != 1 && !(times > 1 && effect.may_repeat) {
                        let value = &effect.value;
                        findings.push(found(format!("lists the acknowledged item {value:?} {times} times")));
                    }
                }
            }
            Place::Member(_) | Place::Text => findings.extend(not_among(reading, place).map(found)),
        }
    }
    findings
}

/// Finds a value in the document that no client tried to write.
fn invented(reading: &Reading, items: &[&str]) -> Option<String> {
    let members = reading.json.get("map").and_then(|map| map.as_object()).into_iter().flatten();
    let members = members.filter_map(|(name, value)| {
        let member = name.strip_prefix('k')?.parse().ok()?;
        Some((Place::Member(member), value.as_str()?))
    });
    let mut shown = items.iter().map(|item| (Place::Item, *item)).chain(members);
    let (_, value) = shown.find(|(place, value)| !reading.asked.contains(&(*place, (*value).to_owned())))?;
    Some(format!("shows {value:?}, which nobody was asked to write there"))
}

/// Checks that a single-valued location shows a write that no other write has replaced.
fn not_among(reading: &Reading, place: Place) -> Option<String> {
    let here = reading.effects.iter().filter(|effect| effect.place == place && !effect.replaced);
    let mut may_be: Vec<&str> = here.map(|effect| effect.value.as_str()).collect();
    let certain = may_be.len();
    let perhaps = reading.perhaps.iter().filter(|(at, _)| *at == place);
    may_be.extend(perhaps.map(|(_, value)| value.as_str()));
    let (name, shown) = match place {
        Place::Member(member) => {
            (format!("map/k{member}"), reading.json.get("map").and_then(|map| map.get(format!("k{member}"))))
        }
        // Concurrent text edits interleave, so the text is checked only if there is a single candidate.
        _ if may_be.len() > 1 => return None,
        _ => ("text".to_owned(), reading.json.get("text")),
    };
    let shown = shown.and_then(|shown| shown.get("$text").unwrap_or(shown).as_str());
    match shown {
        Some(shown) if may_be.contains(&shown) => None,
        Some(shown) => {
            Some(format!("shows {shown:?} at {name}, which is not one of the latest acknowledged writes"))
        }
        None if certain == 0 => None,
        None => Some(format!("shows nothing at {name}, where {:?} was acknowledged", may_be[0])),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_write_that_is_gone_is_found_unless_its_disks_are() {
        let fate = Fate {
            number: 1,
            author: 0,
            document: "d".into(),
            acknowledged: 5,
            at_author: true,
            holders: 3,
            excused: false,
        };
        assert_eq!(check(&fate), None);
        let gone = Fate { at_author: false, holders: 0, ..fate.clone() };
        assert!(check(&gone).is_some());
        assert!(check(&Fate { at_author: false, ..fate }).is_some());
        assert_eq!(check(&Fate { excused: true, ..gone }), None);
    }

    #[test]
    fn a_change_hidden_without_a_reason_is_found() {
        let hidden = Hidden { node: 0, document: "d".into(), without_reason: Vec::new() };
        assert_eq!(check_hidden(&hidden), None);
        assert!(check_hidden(&Hidden { without_reason: vec![4], ..hidden }).is_some());
    }

    #[test]
    fn a_vanished_change_is_reported_with_its_sender_and_dependency() {
        let vanished = Vanished {
            node: 2,
            document: "d".into(),
            author: 0,
            write: 41,
            from: "node-1".into(),
            before: Some((40, "node-3".into())),
        };
        let found = check_vanished(&vanished);
        assert_eq!((found.node, found.other), (Some(2), Some(0)));
        assert!(found.words.contains("from node-1 before write 40 of node-3"), "{}", found.words);
        let whole = check_vanished(&Vanished { before: None, ..vanished });
        assert!(whole.words.contains("does not hold it"), "{}", whole.words);
    }

    fn effect(place: Place, value: &str, replaced: bool) -> Effect {
        Effect { place, value: value.into(), replaced, may_repeat: false }
    }

    fn reading(json: serde_json::Value) -> Reading {
        let effects = vec![
            effect(Place::Member(1), "old", true),
            effect(Place::Member(1), "new", false),
            effect(Place::Member(1), "rival", false),
            effect(Place::Item, "one", false),
            effect(Place::Item, "two", false),
            effect(Place::Text, "words", false),
        ];
        let asked = effects.iter().map(|effect| (effect.place, effect.value.clone()));
        let asked = asked.chain([(Place::Member(1), "late".to_owned())]).collect();
        Reading { node: 0, document: "d".into(), json, effects, perhaps: Vec::new(), asked }
    }

    #[test]
    fn a_document_that_shows_every_last_write_is_sound() {
        let json = json!({"map": {"k1": "rival"}, "list": ["two", "one"], "text": {"$text": "words"}});
        assert_eq!(check_shown(&reading(json)), []);
    }

    #[test]
    fn a_write_that_a_document_does_not_show_is_found() {
        for wrong in [
            json!({"map": {"k1": "old"}, "list": ["one", "two"], "text": {"$text": "words"}}),
            json!({"map": {}, "list": ["one", "two"], "text": {"$text": "words"}}),
            json!({"map": {"k1": "new"}, "list": ["one"], "text": {"$text": "words"}}),
            json!({"map": {"k1": "new"}, "list": ["one", "two", "one"], "text": {"$text": "words"}}),
            json!({"map": {"k1": "new"}, "list": ["one", "two"], "text": {"$text": ""}}),
        ] {
            assert_eq!(check_shown(&reading(wrong.clone())).len(), 1, "{wrong}");
        }
    }

    #[test]
    fn something_that_nobody_wrote_is_found() {
        let sound = json!({"map": {"k1": "new"}, "list": ["one", "two"], "text": {"$text": "words"}});
        for (place, value) in [("/map/k7", "new"), ("/list/2", "three")] {
            let mut wrong = sound.clone();
            match place.rsplit_once('/') {
                Some(("/map", member)) => wrong["map"][member] = json!(value),
                _ => wrong["list"].as_array_mut().expect("a list").push(json!(value)),
            }
            let found = check_shown(&reading(wrong));
            assert!(found.iter().any(|found| found.words.contains("nobody was asked")), "{place}: {found:?}");
        }
    }

    #[test]
    fn a_write_without_an_answer_may_be_there_or_not() {
        let perhaps = vec![(Place::Member(1), "late".to_owned())];
        for value in ["late", "new"] {
            let json = json!({"map": {"k1": value}, "list": ["one", "two"], "text": {"$text": "words"}});
            assert_eq!(check_shown(&Reading { perhaps: perhaps.clone(), ..reading(json) }), []);
        }
    }
}
