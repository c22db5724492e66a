//! Adds the names of members and spaces to log lines, so that the code that logs needs only their keys.
//!
//! A line with a known key in a field such as `peer` gains the field `peer_name`. On a terminal, the name and a short
//! key replace the key instead. An unknown key stays whole, because commands accept no prefix of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{OnceLock, RwLock};

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::locks::unpoisoned;
use starling_crdt::charter::Label;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The fields that hold a key, a peer ID or a space ID.
const KEY_FIELDS: [&str; 5] = ["member", "peer", "author", "keeper", "space"];

/// Digits of a key on a terminal, as in the output of commands.
const KEY_DIGITS: usize = 12;

/// Maximum names of former members and spaces. They are kept because a revoked member still causes log lines. Beyond
/// this, all of them are dropped.
const FORMER_NAMES_MAX: usize = 4096;

/// Names by key or space ID. The table belongs to the process, as the log does.
static NAMES: RwLock<BTreeMap<[u8; 32], Label>> = RwLock::new(BTreeMap::new());

static PEER_ID_PARSER: OnceLock<fn(&str) -> Option<AuthorKey>> = OnceLock::new();

/// Lets a field that holds a peer ID gain a name too. `parse` finds the key in such an ID.
pub(crate) fn recognise_peer_ids(parse: fn(&str) -> Option<AuthorKey>) {
    PEER_ID_PARSER.get_or_init(|| parse);
}

/// Records the current names of members and spaces for later log lines.
pub(crate) fn remember_names(current: BTreeMap<[u8; 32], Label>) {
    let mut names = unpoisoned(NAMES.write());
    if names.len() > current.len() + FORMER_NAMES_MAX {
        names.clear();
    }
    names.extend(current);
}

/// Records a member's name, unless one is known.
pub(crate) fn remember_first_name(key: AuthorKey, name: Label) {
    unpoisoned(NAMES.write()).entry(key.0).or_insert(name);
}

pub(crate) fn knows_name(key: AuthorKey) -> bool {
    unpoisoned(NAMES.read()).contains_key(&key.0)
}

/// The form of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Json,
    Text,
    Terminal,
}

/// Formats a line with `format`, which must produce `style`, and adds the names.
pub(super) struct Named<F> {
    pub(super) format: F,
    pub(super) style: Style,
}

/// A field of an event whose key has a name.
struct NamedField {
    field: &'static str,
    /// The field's value: the key or a peer ID.
    value: String,
    key: AuthorKey,
    name: Label,
}

impl<S, N, F> FormatEvent<S, N> for Named<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut named = Vec::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            named.extend(NamedField::find(field, value))
        });
        if named.is_empty() {
            return self.format.format_event(context, writer, event);
        }
        // A formatter cannot add fields to an event, so the names go into the finished line.
        let mut line = String::new();
        self.format.format_event(context, Writer::new(&mut line), event)?;
        named.iter().for_each(|field| field.add_to(&mut line, self.style));
        writer.write_str(&line)
    }
}

impl NamedField {
    fn find(field: &Field, value: &dyn fmt::Debug) -> Option<Self> {
        let field = KEY_FIELDS.into_iter().find(|name| *name == field.name())?;
        let value = format!("{value:?}");
        let key = value.parse().ok().or_else(|| PEER_ID_PARSER.get()?(&value))?;
        let name = unpoisoned(NAMES.read()).get(&key.0)?.clone();
        Some(Self { field, value, key, name })
    }

    fn add_to(&self, line: &mut String, style: Style) {
        // Members choose their names. Quoting keeps a name from posing as another field.
        let field = self.field;
        let name = serde_json::Value::from(self.name.as_str());
        let end = line.trim_end_matches('\n').len();
        match style {
            Style::Json => line.insert_str(end - "}".len(), &format!(r#","{field}_name":{name}"#)),
            Style::Text => line.insert_str(end, &format!(" {field}_name={name}")),
            Style::Terminal => {
                let short = format!("{name} ({:.KEY_DIGITS$})", self.key.to_string());
                *line = line.replacen(&self.value, &short, 1);
            }
        }
    }
}
