//! Reads the validation rules of each space, with the node's own access, and keeps them parsed.

mod scan;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use starling_api::Code;
use starling_api::filter::rules::Rules;
use starling_api::transaction::RuleList;
use starling_crdt::base::id::{ChangeHash, DocumentName, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::document::Json;
use starling_crdt::document::{Fields, RULES_DOCUMENT, Validator};
use starling_crdt::view::ReadFault;

use self::scan::BrokenRules;
pub(super) use self::scan::RuleScan;
use super::backend::Backend;
use super::{Service, ServiceError, read};

#[derive(Default)]
pub(super) struct RuleCache {
    spaces: Mutex<BTreeMap<SpaceId, Arc<SpaceRules>>>,
    /// Shared by the spaces without rules, because increments are coalesced only under the same validator.
    empty: Arc<SpaceRules>,
    pub(super) broken: BrokenRules,
}

/// One version of a space's rules.
#[derive(Default)]
pub(super) struct SpaceRules {
    heads: Vec<ChangeHash>,
    text: String,
    compiled: OnceLock<Rules>,
}

impl SpaceRules {
    /// Concurrent callers wait for the first.
    fn rules(&self) -> &Rules {
        self.compiled
            .get_or_init(|| if self.text.is_empty() { Rules::default() } else { Rules::parse(&self.text) })
    }
}

impl Validator for SpaceRules {
    fn covers(&self, name: &DocumentName) -> bool {
        name.as_str() == RULES_DOCUMENT || self.rules().covers(name.as_str())
    }

    fn fields(&self, name: &DocumentName) -> Fields {
        if name.as_str() == RULES_DOCUMENT {
            Fields::All
        } else {
            Fields::at(self.rules().paths(name.as_str()))
        }
    }

    fn violation(&self, name: &DocumentName, value: &Json, before: Option<&Json>) -> Option<String> {
        let text = value.to_text();
        if name.as_str() == RULES_DOCUMENT {
            return Rules::fault_of_write(&text, before.map(Json::to_text).as_deref());
        }
        self.rules().violation_of_text(name.as_str(), &text, before.map(Json::to_text).as_deref())
    }
}

impl Backend {
    /// The rules in the latest commit.
    pub(super) async fn rules(&self, space: SpaceId) -> Result<Arc<SpaceRules>, ServiceError> {
        let RuleCache { spaces, empty, .. } = &self.rules;
        let name = read::document_name(RULES_DOCUMENT)?;
        let heads = match self.reader().document(space, &name) {
            Ok(record) if !record.deleted => record.heads,
            Err(ReadFault::Store(error)) => return Err(error.into()),
            _ => return Ok(empty.clone()),
        };
        if let Some(cached) =
            lock(spaces).get(&space).filter(|cached| cached.heads == heads && cached.compiled.get().is_some())
        {
            return Ok(cached.clone());
        }
        let document = match self.allow_stale().current_text(space, name).await {
            Err(error) if error.code() == Code::UnknownDocument => return Ok(empty.clone()),
            document => document?,
        };
        let held = self.space_names()?;
        let rules = {
            let mut spaces = lock(spaces);
            spaces.retain(|space, _| held.contains_key(space));
            let cached = spaces.entry(space).or_default();
            if cached.heads != document.heads {
                *cached = Arc::new(SpaceRules {
                    heads: document.heads,
                    text: document.text.to_string(),
                    compiled: OnceLock::new(),
                });
            }
            cached.clone()
        };
        // Compiling patterns can take seconds.
        self.run_blocking(move |_| {
            rules.rules();
            rules
        })
        .await
    }

    /// The rules, if any applies to one of these documents.
    pub(super) async fn validator(
        &self,
        space: SpaceId,
        names: &[DocumentName],
    ) -> Result<Option<Arc<dyn Validator>>, ServiceError> {
        // Rules that cannot be read must not prevent their own replacement.
        let is_replacement = names.iter().all(|name| name.as_str() == RULES_DOCUMENT);
        let rules = if is_replacement { self.rules.empty.clone() } else { self.rules(space).await? };
        Ok(names.iter().any(|name| rules.covers(name)).then_some(rules))
    }

    pub(super) async fn invalid_patterns(&self, space: SpaceId) -> Vec<String> {
        self.rules(space).await.map(|found| found.rules().warnings()).unwrap_or_default()
    }
}

impl Service {
    /// The rules that can apply to the caller's documents under `prefix`.
    pub(crate) async fn rules(&self, space: &str, prefix: Option<&str>) -> Result<RuleList, ServiceError> {
        let (node, space, prefix) = self.authorize_listing(space, prefix)?;
        node.reader().space(space)?;
        Ok(node.rules(space).await?.rules().under(&prefix))
    }
}
