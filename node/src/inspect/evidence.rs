//! Lists quarantined changes (stored but not applied) and proven forks, each with advice for the operator.
//!
//! It also previews the effect of restoring hidden changes.

use std::{collections::BTreeSet, time::Instant};

use starling_api::{
    Code,
    evidence::{ForkItem, ForkSide, ForksPage, ForksQuery, QuarantineItem, QuarantinePage, QuarantineQuery},
    undo::DocumentDiff,
};
use starling_crdt::base::id::{ChangeHash, DocumentName, Hex};
use starling_crdt::base::time::WallTime;
use starling_crdt::document::{PastChange, RejectionReason};
use starling_crdt::store::tables::{FORKED, NOT_REISSUED, OVERDUE, REISSUED, REVOKED};
use starling_crdt::view::{ForkPlace, HiddenChange, KeptFork, QuarantinedChange};
use starling_crdt::view::{Preview, preview_readmission};

use super::{
    Inspected, Inspector, PAGE_BYTES_MAX, PAGE_DOCUMENTS_MAX, PAGE_ITEMS_MAX, decode_cursor,
    differences::document_diff, encode_cursor, load_problem, moment, problem,
};

/// Code for a change that is quarantined only because a dependency is.
const DEPENDS_ON_QUARANTINED: &str = "rests-on-quarantined";
/// Code for a change whose quarantine reason was lost in a store repair.
const LOST: &str = "reason-lost";
/// Separates the sequence number, actor and document in a fork cursor. Document names cannot contain it.
const CURSOR_SEPARATOR: char = '\n';

impl Inspector<'_> {
    /// Returns one page of quarantined changes.
    ///
    /// # Errors
    /// A problem if the store fails, a name in the query is invalid, or the document does not exist.
    pub fn quarantine(&mut self, query: &QuarantineQuery) -> Inspected<QuarantinePage> {
        let doc = query.doc.as_deref().map(parse_name).transpose()?;
        let mut after = query.after.as_deref().map(parse_name).transpose()?;
        let mut page = QuarantinePage::default();
        let began = Instant::now();
        for _ in 0..PAGE_DOCUMENTS_MAX {
            let found = self.reader.quarantined(self.space, doc.as_ref(), after.as_ref());
            let Some(found) = found.map_err(|fault| load_problem(&fault))? else {
                if after.is_none() {
                    self.check_exists(doc.as_ref())?;
                }
                page.next = None;
                return Ok(page);
            };
            page.more += found.more;
            page.items.extend(found.changes.iter().map(|kept| self.kept_out(&found.document, kept)));
            page.next = Some(found.document.to_string());
            after = Some(found.document);
            if page.items.len() >= PAGE_ITEMS_MAX || began.elapsed() >= self.page_time_max {
                return Ok(page);
            }
        }
        Ok(page)
    }

    /// Checks that the document exists, so that an unknown name gives an error instead of an empty page.
    fn check_exists(&self, document: Option<&DocumentName>) -> Inspected<()> {
        let known = document.map(|name| self.reader.document(self.space, name)).transpose();
        known.map(drop).map_err(|fault| load_problem(&fault))
    }

    /// The difference that readmitting these changes would make, and those that would stay hidden.
    pub(crate) fn preview_readmission(
        &self,
        name: &DocumentName,
        changes: &[HiddenChange],
        force: bool,
    ) -> Inspected<(DocumentDiff, BTreeSet<ChangeHash>)> {
        let preview = preview_readmission(self.reader, (self.space, name), changes, force);
        let Preview { values: [before, after], remaining } = preview.map_err(|fault| load_problem(&fault))?;
        Ok((document_diff(name.as_str(), before.as_ref(), after.as_ref())?, remaining))
    }

    /// Describes a quarantined change.
    fn kept_out(&self, document: &DocumentName, kept: &QuarantinedChange) -> QuarantineItem {
        let writer = kept.writer;
        // This value only serves to describe the author, so its depth (`step`) and `deletes` are placeholders.
        let change = PastChange {
            hash: kept.change,
            actor: writer.actor,
            seq: writer.seq,
            time_seconds: writer.time_seconds,
            step: 0,
            deletes: false,
        };
        let code = kept.code.clone().unwrap_or_else(|| {
            if kept.rests_on.is_empty() { LOST.to_owned() } else { DEPENDS_ON_QUARANTINED.to_owned() }
        });
        QuarantineItem {
            doc: document.to_string(),
            writer: self.writer(&change, writer.author),
            seq: writer.seq,
            advice: advice(&code).to_owned(),
            code,
            reason: kept.reason.clone(),
            since: kept.since.and_then(format_time),
            rests_on: kept.rests_on.iter().map(ToString::to_string).collect(),
            holds_back: kept.holds_back,
        }
    }

    /// Returns one page of proven forks.
    ///
    /// # Errors
    /// As for [`Inspector::quarantine`].
    pub fn forks(&mut self, query: &ForksQuery) -> Inspected<ForksPage> {
        let doc = query.doc.as_deref().map(parse_name).transpose()?;
        let mut after = query.after.as_deref().map(parse_cursor).transpose()?;
        let mut items = Vec::new();
        let mut page_bytes = 0;
        loop {
            let found = self.reader.forks(self.space, doc.as_ref(), after.as_ref());
            let (forks, next) = found.map_err(|fault| load_problem(&fault))?;
            let count = forks.len();
            for (number, kept) in forks.into_iter().enumerate() {
                let here = (kept.fork.document.clone(), kept.fork.actor, kept.fork.seq);
                let item = self.fork(&kept);
                page_bytes += item.proof.len();
                items.push(item);
                let last = number + 1 == count && next.is_none();
                if !last && (items.len() >= PAGE_ITEMS_MAX || page_bytes >= PAGE_BYTES_MAX) {
                    return Ok(ForksPage { items, next: Some(format_cursor(&here)) });
                }
            }
            after = next;
            if after.is_none() {
                if items.is_empty() && query.after.is_none() {
                    self.check_exists(doc.as_ref())?;
                }
                return Ok(ForksPage { items, next: None });
            }
        }
    }

    fn fork(&self, kept: &KeptFork) -> ForkItem {
        let fork = &kept.fork;
        let side = |change: &starling_crdt::history::proof::Contradiction| ForkSide {
            change: change.hash.to_string(),
            claimed_time: moment::rfc3339(change.time_seconds),
            held: kept.held == Some(change.hash),
        };
        ForkItem {
            doc: fork.document.to_string(),
            author: fork.author.to_string(),
            author_name: self.names.get(&fork.author).cloned(),
            actor: fork.actor.to_string(),
            seq: fork.seq,
            changes: fork.changes.iter().map(side).collect(),
            since: kept.since.and_then(format_time),
            advice: FORK_ADVICE.to_owned(),
            proof: Hex(&kept.proof.to_bytes()).to_string(),
        }
    }
}

/// Advice for an author that signed two changes with the same sequence number.
const FORK_ADVICE: &str = "stop all but one of the processes that use this author's identity; if there is only one, treat its key \
 as compromised and have an admin run `starling revoke`";

/// Returns the advice for a quarantine code. A `RejectionReason` says why building the document rejected a change. A
/// forked change is reissued once its edit has been written again.
fn advice(code: &str) -> &'static str {
    if code == RejectionReason::Crash.code() {
        "report this as a bug; other nodes may show the change"
    } else if code == RejectionReason::NoRoom.code() {
        "the document has reached the size limit: continue in a new one; other nodes may show the change"
    } else if code == REVOKED {
        "review it with `starling get DOC --at CHANGE`; if it is legitimate, restore it with `starling readmit DOC CHANGE`"
    } else if code == FORKED {
        "see `starling forks`; if its author does not write it again, `starling readmit DOC CHANGE` does"
    } else if code == OVERDUE {
        "apply it on this node with `starling readmit DOC CHANGE`, adding --force to replace the present value, \
         or --discard to give it up"
    } else if code == REISSUED {
        "no action needed"
    } else if code == NOT_REISSUED {
        "restore it with `starling readmit DOC CHANGE`, or write these values again"
    } else if code == DEPENDS_ON_QUARANTINED {
        "inspect the change it depends on, and write its values again if you need them"
    } else if code == LOST {
        "no action needed: the reason was lost in a store repair, and the change stays quarantined"
    } else {
        "Starling never writes such a change: check what software its author runs, and write the values \
         again if you need them"
    }
}

fn format_time(time: WallTime) -> Option<String> {
    moment::rfc3339(time.0.div_euclid(1_000))
}

fn parse_name(text: &str) -> Inspected<DocumentName> {
    DocumentName::new(text).map_err(|error| problem(Code::BadDocumentName, error.to_string()))
}

fn format_cursor((document, actor, seq): &ForkPlace) -> String {
    encode_cursor(&format!("{seq}{CURSOR_SEPARATOR}{actor}{CURSOR_SEPARATOR}{document}"))
}

fn parse_cursor(text: &str) -> Inspected<ForkPlace> {
    let wrong = || problem(Code::BadRequest, "invalid `after`: pass the `next` value of the previous page");
    let here = decode_cursor(text).ok_or_else(wrong)?;
    let mut parts = here.splitn(3, CURSOR_SEPARATOR);
    let seq = parts.next().and_then(|seq| seq.parse().ok()).ok_or_else(wrong)?;
    let actor = parts.next().and_then(|actor| actor.parse().ok()).ok_or_else(wrong)?;
    Ok((parse_name(parts.next().ok_or_else(wrong)?)?, actor, seq))
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::Actor;

    use super::*;

    #[test]
    fn a_cursor_leads_back_to_its_place() {
        let here = (DocumentName::new("a/b &+%ü").expect("a name"), Actor([7; 16]), 9);
        let text = format_cursor(&here);
        assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)), "{text}");
        assert_eq!(parse_cursor(&text), Ok(here));
        for wrong in ["", "9", "9\nzz\na", "x\n07\na"] {
            assert!(parse_cursor(&encode_cursor(wrong)).is_err(), "{wrong}");
            assert!(parse_cursor(wrong).is_err(), "{wrong}");
        }
    }
}
