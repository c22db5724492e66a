//! Scenario keys that have no field in [`Scenario`](super::Scenario), whose types are frozen by the compatibility
//! guarantee.
//!
//! To add a key at any depth, declare it with `added` in the format description and give it a field at the same path
//! here. Type checks, `extends`, the JSON Schema, saved runs and `sim shrink` then handle it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_api::client::Confirm;
use starling_api::member::Nodes;
use toml::Value;

use super::application::Application;
use super::drill::Action;
use super::shape::{Field, Shape};
use super::{Preset, Role, Scenario, Selector, Span};
use starling_crdt::charter::{Prefix, RetentionError, RetentionPolicy};
use starling_crdt::id::AuthorKey;

/// The added keys of a scenario. It is read from the whole file and ignores all other keys.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Extensions {
    profile: Option<Profile>,
    pub(crate) transport: Option<Transport>,
    #[serde(rename = "fault")]
    pub(crate) faults: Vec<Fault>,
    #[serde(rename = "group")]
    groups: Vec<Group>,
    pub(crate) workload: Workload,
    #[serde(rename = "space")]
    pub(crate) spaces: Vec<Space>,
    pub(crate) revoke: Vec<Revoke>,
    pub(crate) equivocate: Vec<Equivocate>,
    pub(crate) retention: Option<Retention>,
    pub(crate) erase: Vec<Erase>,
    pub(crate) readmit: Vec<Readmit>,
    #[serde(rename = "command")]
    pub(crate) commands: Vec<Command>,
    /// Chooses the keys of the nodes.
    pub(crate) keys: u32,
    /// True for a drill.
    pub(crate) bootstrap: bool,
    /// True if simulated hosts hold a bootstrap secret, and their commands are guarded.
    pub(crate) secret: bool,
    /// The absence after which a host with that secret is gone.
    pub(crate) ephemeral: Option<Span>,
    /// True if each host behind NAT also has a space of its own.
    pub(crate) sites: bool,
    /// True if a drill runs beside writes that never pause.
    pub(crate) busy: bool,
    /// Every round of a drill parts two keepers for longer than the grace period.
    #[serde(default)]
    pub(crate) two_keepers: bool,
    /// The number of random rounds of a drill.
    pub(crate) rounds: usize,
    #[serde(rename = "action")]
    pub(crate) actions: Vec<Action>,
    pub(crate) random: Random,
    pub(crate) expect: Expect,
    #[serde(flatten)]
    pub(crate) application: Application,
}

/// Added keys of a `[[fault]]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fault {
    optional: bool,
    /// Those of a loss. A partition's are here too, but are read from the scenario.
    pub(crate) sides: Option<Vec<Selector>>,
}

/// The transport whose retransmissions are simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Transport {
    Tcp,
    Quic,
}

/// Added keys of `[expect]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Expect {
    pub(crate) conflicts_max: Option<u64>,
    pub(crate) lost_with_disks_max: Option<u64>,
}

/// Added keys of `[random]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Random {
    pub(crate) actions: usize,
    pub(crate) forgets: bool,
}

/// A `[[space]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Space {
    pub(super) name: String,
    pub(super) per: Option<Selector>,
    pub(super) members: Vec<Members>,
    pub(crate) workload: super::Workload,
}

/// Members of a `[[space]]` that have the same rights.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Members {
    pub(super) nodes: Selector,
    #[serde(default)]
    pub(super) role: Role,
    pub(super) prefix: Option<String>,
}

/// A `[[revoke]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Revoke {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) member: Selector,
}

/// An `[[equivocate]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Equivocate {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) sides: Vec<Selector>,
    #[serde(default)]
    pub(crate) document: u32,
}

/// The `[retention]` table.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Retention {
    #[serde(default)]
    pub(crate) at: Span,
    pub(crate) period: Span,
    pub(crate) grace: Span,
    pub(super) keepers: Vec<Selector>,
    #[serde(default)]
    pub(crate) short_lived: u32,
    pub(crate) expire: Option<Span>,
    pub(super) expire_prefix: Option<String>,
    #[serde(default)]
    pub(crate) power_cuts: f64,
    #[serde(default)]
    pub(crate) old_keepers: bool,
}

impl Retention {
    /// The prefix of the short-lived documents.
    pub(crate) fn short_lived_prefix(&self) -> &'static str {
        if self.expire.is_some() { "expiring/" } else { "doc/" }
    }

    pub(crate) fn policy(&self, keepers: Vec<AuthorKey>) -> Result<RetentionPolicy, RetentionError> {
        let time = |span: Span| std::time::Duration::from_micros(span.0);
        let short_lived = (self.short_lived > 0).then(|| self.short_lived_prefix());
        let prefixes = short_lived.into_iter().chain(self.expire_prefix.as_deref());
        let rules = prefixes.filter_map(|prefix| Prefix::new(prefix).ok().zip(self.expire.map(time)));
        RetentionPolicy::new(time(self.period), time(self.grace), keepers, rules.collect())
    }

    /// The keepers, in order.
    pub(crate) fn keepers(&self, scenario: &Scenario) -> Vec<usize> {
        self.keepers.iter().flat_map(|keepers| keepers.candidates(scenario)).collect()
    }
}

/// An `[[erase]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Erase {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) document: Option<u32>,
    pub(crate) doc: Option<String>,
}

/// A `[[readmit]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Readmit {
    pub(crate) at: Span,
    #[serde(default)]
    pub(crate) on: Selector,
}

/// A `[[command]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Command {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    #[serde(flatten)]
    pub(crate) kind: CommandKind,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum CommandKind {
    SetKeepers { keepers: Vec<Selector> },
    AcceptPrune,
    WriteOff { member: Selector },
    Discard,
    Dismiss,
    Reissue,
}

impl CommandKind {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::SetKeepers { .. } => "set-keepers",
            Self::AcceptPrune => "accept-prune",
            Self::WriteOff { .. } => "write-off",
            Self::Discard => "discard",
            Self::Dismiss => "dismiss",
            Self::Reissue => "reissue",
        }
    }
}

/// Added keys of `[workload]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Workload {
    pub(crate) entries: usize,
    pub(super) confirm: Option<Nodes>,
    pub(super) confirm_timeout: Option<Span>,
    pub(super) confirm_share: Option<f64>,
    pub(crate) confirm_space: bool,
    pub(crate) races: usize,
    pub(crate) mix: Mix,
}

/// Added keys of `[workload.mix]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Mix {
    pub(crate) transfer: u64,
}

/// Added keys of a `[[group]]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Group {
    nat: bool,
    leaf: bool,
    prefix: Option<String>,
    joins: Option<Span>,
}

/// The nodes' `--profile`, which sets how soon they close a silent connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Profile {
    Lan,
    Wan,
}

/// A confirmation with the default timeout of a scenario.
pub(super) fn confirm(nodes: Nodes, timeout: Option<Span>) -> Confirm {
    Confirm { nodes, timeout: Duration::from_micros(timeout.unwrap_or(Span::seconds(5)).0) }
}

impl Extensions {
    /// Returns true if the run may pass without the fault that has this index.
    pub(crate) fn is_optional(&self, fault: usize) -> bool {
        self.faults.get(fault).is_some_and(|fault| fault.optional)
    }

    /// Returns true if the scenario prunes or erases.
    pub(crate) fn forgets(&self) -> bool {
        self.retention.is_some() || !self.erase.is_empty()
    }

    /// The confirmation that the write with this number, counted from 1, asks for. Such writes are evenly spaced.
    pub(crate) fn confirmation(&self, write: u64) -> Option<Confirm> {
        let nodes = self.workload.confirm?;
        let share = self.workload.confirm_share.unwrap_or(1.0);
        let chosen_among = |writes: u64| (writes as f64 * share) as u64;
        (chosen_among(write) > chosen_among(write.saturating_sub(1)))
            .then(|| confirm(nodes, self.workload.confirm_timeout))
    }

    /// The chosen profile, or the one that suits the network preset.
    pub(crate) fn profile(&self, scenario: &Scenario) -> Profile {
        self.profile.unwrap_or(if scenario.network.preset == Preset::Lan {
            Profile::Lan
        } else {
            Profile::Wan
        })
    }

    /// The write prefix of the group with this index in the shared space, as written.
    pub(super) fn prefix(&self, group: usize) -> Option<&str> {
        self.groups.get(group)?.prefix.as_deref()
    }

    /// The time at which the group with this index joins, unless it is a member from the start.
    pub(crate) fn joins(&self, group: usize) -> Option<Span> {
        self.groups.get(group)?.joins
    }

    /// Returns true if any group has a write prefix in the shared space.
    pub(super) fn has_prefixes(&self) -> bool {
        self.groups.iter().any(|group| group.prefix.is_some())
    }

    /// For each node, whether it can dial but cannot be dialled.
    pub(crate) fn behind_nat(&self, scenario: &Scenario) -> Vec<bool> {
        self.for_each_node(scenario, |group| group.nat || group.leaf)
    }

    /// For each node, whether it has the profile `leaf`.
    pub(crate) fn leaves(&self, scenario: &Scenario) -> Vec<bool> {
        self.for_each_node(scenario, |group| group.leaf)
    }

    fn for_each_node(&self, scenario: &Scenario, test: fn(&Group) -> bool) -> Vec<bool> {
        scenario.nodes().iter().map(|node| self.groups.get(node.group_index).is_some_and(test)).collect()
    }
}

/// Removes the added keys from `value` and returns them as a tree of the same shape, if there are any.
pub(super) fn split_off(value: &mut Value, shape: &Shape) -> Option<Value> {
    match (value, shape) {
        (Value::Array(items), Shape::List(inner)) => {
            let added: Vec<_> = items.iter_mut().map(|item| split_off(item, inner)).collect();
            let or_empty = |item: Option<Value>| item.unwrap_or_else(|| toml::Table::new().into());
            added.iter().any(Option::is_some).then(|| Value::Array(added.into_iter().map(or_empty).collect()))
        }
        (Value::Table(table), Shape::Table(fields)) => split_fields(table, fields.iter()),
        (Value::Table(table), Shape::Tagged { tag, common, variants }) => {
            let name = table.get(*tag)?.as_str()?;
            let variant = variants.iter().find(|variant| variant.name == name)?;
            split_fields(table, common.iter().chain(variant.fields))
        }
        _ => None,
    }
}

fn split_fields<'a>(table: &mut toml::Table, fields: impl Iterator<Item = &'a Field>) -> Option<Value> {
    let added = fields.filter_map(|field| {
        let value = if field.added {
            table.remove(field.name)
        } else {
            split_off(table.get_mut(field.name)?, &field.shape)
        };
        Some((field.name.to_owned(), value?))
    });
    Some(added.collect::<toml::Table>()).filter(|added| !added.is_empty()).map(Value::Table)
}

/// The dotted paths of the added keys that a scenario file sets, such as `group.nat`.
pub(crate) fn keys_in(file: &str) -> Vec<String> {
    fn paths(value: &Value, path: &str) -> Vec<String> {
        match value {
            Value::Array(items) => items.iter().flat_map(|item| paths(item, path)).collect(),
            Value::Table(table) => {
                table.iter().flat_map(|(key, value)| paths(value, &format!("{path}{key}."))).collect()
            }
            _ => vec![path.trim_end_matches('.').to_owned()],
        }
    }
    let added = toml::from_str(file).ok().and_then(|mut file| split_off(&mut file, &super::format::SCENARIO));
    added.map_or_else(Vec::new, |added| paths(&added, ""))
}

/// Copies the added keys of the faults in `old` to those of `new`.
pub(crate) fn copy_fault_keys(old: &Value, new: &mut Value) {
    let added = split_off(&mut old.clone(), &super::format::SCENARIO);
    if let Some((faults, added)) =
        new.get_mut("fault").zip(added.as_ref().and_then(|added| added.get("fault")))
    {
        merge(faults, added.clone());
    }
}

/// Puts back what [`split_off`] removed.
pub(super) fn merge(value: &mut Value, added: Value) {
    match (value, added) {
        (Value::Array(items), Value::Array(added)) => {
            items.iter_mut().zip(added).for_each(|(item, added)| merge(item, added));
        }
        (Value::Table(table), Value::Table(added)) => {
            for (key, added) in added {
                if let Some(value) = table.get_mut(&key) {
                    merge(value, added);
                } else {
                    table.insert(key, added);
                }
            }
        }
        (value, added) => *value = added,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::load_text;

    #[test]
    fn added_keys_are_inherited_saved_and_part_of_the_digest() {
        let base = "extends = 'two-datacentres-split'\n";
        let text = format!("{base}profile = 'lan'\n[[group]]\nname = 'west'\nnat = true\n");
        let [plain, loaded] = [base, &text].map(|text| load_text("t", text, None).expect("it loads"));
        let saved = load_text("t", &loaded.toml, None).expect("it loads again");
        assert_eq!((&saved.digest, &saved.scenario), (&loaded.digest, &plain.scenario));
        assert_ne!(saved.digest, plain.digest);
        let extensions = saved.extensions().expect("they parse");
        assert_eq!(extensions.behind_nat(&saved.scenario), [false, false, false, true, true, true]);
        assert_eq!(extensions.profile(&saved.scenario), Profile::Lan);
        assert_eq!(Extensions::default().profile(&plain.scenario), Profile::Wan);
    }
}
