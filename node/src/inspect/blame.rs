//! Blame: the author of each value in a document.

use std::collections::BTreeMap;

use starling_api::{
    Code,
    past::{BlameItem, BlamePage, BlameQuery, TextPart, WrittenValue},
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName};
use starling_crdt::document::{self, BlameRange, ConflictValue, Document, Pointer};
use starling_crdt::store::tables::DocumentRecord;
use starling_crdt::view::{BuiltView, Witness};

use super::{
    Inspected, Inspector, PAGE_BYTES_MAX, heads_of, load_problem, moment, page_items, people::Writers,
    problem, read_problem, store_problem, to_api_value,
};

impl Inspector<'_> {
    /// Returns one page of a document's values with their authors.
    ///
    /// # Errors
    /// A problem if the document, the pointer or the heads are unknown.
    pub fn blame(&mut self, name: &DocumentName, query: &BlameQuery) -> Inspected<BlamePage> {
        let pointer = query.pointer.as_deref().unwrap_or_default().parse::<Pointer>();
        let pointer = pointer.map_err(|error| problem(Code::BadPointer, error.to_string()))?;
        query.at.as_deref().map_or(Ok(()), moment::check)?;
        let mut witness = self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?;
        // A version of a long history is first tried as a separate document. If that fails with `UnknownHeads`, the
        // result is not final, and `recent` below retries from successively older snapshots.
        if let Some(text) = &query.at
            && let Some((version, heads)) = self.version(name, text)?
        {
            let at = Some(Vec::from_iter(heads.iter().map(ToString::to_string)).join(","));
            let page =
                self.blame_of(&version, name, &pointer, &BlameQuery { at, ..query.clone() }, &mut witness);
            if super::is_final(&page) {
                return page;
            }
        }
        let look = |view: &BuiltView, record: &DocumentRecord| {
            if record.deleted && query.at.is_none() {
                return Err(super::deleted(name));
            }
            self.blame_of(view.document(), name, &pointer, query, &mut witness)
        };
        let outcome = self.reader.recent(self.space, name, look, super::is_final);
        let (page, poison) = outcome.map_err(|fault| load_problem(&fault))?;
        // `poison` lists the changes that the build rejected. The caller reports them for quarantine.
        if !poison.is_empty() {
            self.unbuilt.push((name.clone(), poison));
        }
        self.name_oldest(name, page)
    }

    fn blame_of(
        &self,
        document: &Document,
        name: &DocumentName,
        pointer: &Pointer,
        query: &BlameQuery,
        witness: &mut Witness<'_>,
    ) -> Inspected<BlamePage> {
        let at = query.at.as_deref().map(|text| moment::heads(document, text)).transpose()?;
        // The current version is cheaper to read without its heads.
        let at = at.filter(|heads| *heads != document.heads());
        let range = BlameRange {
            skip: query.skip.map_or(0, |skip| usize::try_from(skip).unwrap_or(usize::MAX)),
            limit: page_items(query.limit),
            weight: PAGE_BYTES_MAX,
        };
        let page = document.blame(pointer, at.as_deref(), range).map_err(|error| read_problem(&error))?;
        let writers = self.writers(document, name, &page, witness)?;
        let items = page.values.iter().map(|blamed| item(blamed, &writers)).collect::<Inspected<_>>()?;
        let heads = heads_of(&at.unwrap_or_else(|| document.heads()));
        let next = page.next.map(|next| next as u64);
        let mut blamed = BlamePage { heads, items, next, attested: Vec::new() };
        // A pruned change has no signature left to check, so a keeper attests its author. `last` is the actor's last
        // pruned sequence number.
        if let Some(pruned) = self.pruned(name)? {
            let changes = writers.0.keys().filter_map(|hash| document.change(hash));
            let attested = changes.filter(|change| {
                pruned.actors.get(&change.actor).is_some_and(|(_, last)| change.seq <= *last)
            });
            blamed.attested = attested.map(|change| change.hash.to_string()).collect();
        }
        Ok(blamed)
    }

    /// Returns the authors of the changes in a page, after checking their signatures.
    fn writers(
        &self,
        document: &Document,
        name: &DocumentName,
        page: &document::BlamePage,
        witness: &mut Witness<'_>,
    ) -> Inspected<Writers> {
        let values = page.values.iter().flat_map(|blamed| {
            let values = std::iter::once(&blamed.shown).chain(&blamed.hidden).map(|value| value.change);
            values.chain(blamed.parts.iter().map(|part| part.change))
        });
        let mut changes = BTreeMap::<ChangeHash, _>::new();
        for hash in values {
            changes.extend(document.change(&hash).map(|change| (hash, change)));
        }
        let authors =
            witness.authors(name, changes.values().copied()).map_err(|error| store_problem(&error))?;
        let writer = |(hash, author): (&ChangeHash, &AuthorKey)| {
            Some((*hash, self.writer(changes.get(hash)?, *author)))
        };
        Ok(Writers(authors.iter().filter_map(writer).collect()))
    }
}

fn item(blamed: &document::Blamed, writers: &Writers) -> Inspected<BlameItem> {
    let part = |part: &document::TextPart| {
        Ok(TextPart { text: part.text.clone(), writer: writers.of(&part.change)? })
    };
    Ok(BlameItem {
        pointer: blamed.pointer.to_string(),
        shown: written(&blamed.shown, writers)?,
        hidden: blamed.hidden.iter().map(|value| written(value, writers)).collect::<Inspected<_>>()?,
        parts: blamed.parts.iter().map(part).collect::<Inspected<_>>()?,
    })
}

fn written(value: &ConflictValue, writers: &Writers) -> Inspected<WrittenValue> {
    let json = value.value.as_ref().map_or(Ok(serde_json::Value::Null), to_api_value)?;
    Ok(WrittenValue { value: json, writer: writers.of(&value.change)? })
}
