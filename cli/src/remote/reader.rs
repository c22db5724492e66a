//! Reads a space through the node's API, or from its store if the node is stopped.

use std::io::IsTerminal as _;
use std::path::Path;

use starling_api::Client;
use starling_api::charter::{LateChanges, LateQuery};
use starling_api::document::Conflict;
use starling_api::evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery};
use starling_api::past::{BlamePage, BlameQuery, HistoryPage, HistoryQuery};

use crate::remote::connect::Session;
use crate::stopped;
use crate::stopped::read::{StoppedSpace, document_name};
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;
use crate::terminal::output::Format;

/// The node that a reading command addresses.
pub(crate) enum Target<'a> {
    Running(Box<Session>),
    /// The data directory of a stopped node.
    Stopped(&'a Path),
}

impl<'a> Target<'a> {
    pub(crate) fn find(global: &'a Global) -> Result<Self, Failure> {
        match Session::open(global) {
            Ok(session) => Ok(Self::Running(Box::new(session))),
            Err(failure) => stopped::directory(global, &failure).map(Self::Stopped).ok_or(failure),
        }
    }
}

/// One space of a running or a stopped node.
pub(crate) enum Reader {
    Running { client: Box<Client>, space: String },
    Stopped(Box<StoppedSpace>),
}

impl Reader {
    pub(crate) async fn open(global: &Global) -> Result<Self, Failure> {
        Ok(match Target::find(global)? {
            Target::Running(session) => {
                Self::Running { space: session.space().await?, client: Box::new(session.client) }
            }
            Target::Stopped(directory) => {
                let mut store = StoppedSpace::open(directory, global.space.as_deref())?;
                // Scripts rely on the keys in a stopped node's output.
                if std::io::stdout().is_terminal() && global.output == Format::Table {
                    store.load_names(directory);
                }
                Self::Stopped(Box::new(store))
            }
        })
    }

    /// Reads one page of a document's history, or of the space's.
    pub(crate) async fn history(
        &self,
        document: Option<&str>,
        query: &HistoryQuery,
    ) -> Result<HistoryPage, Failure> {
        match self {
            Self::Running { client, space } => Ok(client.history(space, document, query).await?),
            Self::Stopped(store) => {
                let name = document.map(document_name).transpose()?;
                store.inspector().history(name.as_ref(), query).map_err(|problem| (*problem).into())
            }
        }
    }

    /// The late changes, for a remark. They are empty on an error.
    pub(crate) async fn late_changes(&self, query: &LateQuery) -> LateChanges {
        match self {
            Self::Running { client, space } => client.late_changes(space, query).await.unwrap_or_default(),
            Self::Stopped(store) => store.late_changes(query).unwrap_or_default(),
        }
    }

    /// A document's open conflicts and its heads, for a remark. Both are empty on an error.
    pub(crate) async fn conflicts(&self, document: &str) -> (Vec<Conflict>, Vec<String>) {
        let found = match self {
            Self::Running { client, space } => client.conflicts(space, document).await.ok(),
            Self::Stopped(store) => {
                document_name(document).ok().and_then(|name| store.inspector().conflicts(&name).ok())
            }
        };
        found.map(|list| (list.items, list.heads.into())).unwrap_or_default()
    }

    pub(crate) async fn blame(&self, document: &str, query: &BlameQuery) -> Result<BlamePage, Failure> {
        match self {
            Self::Running { client, space } => Ok(client.blame(space, document, query).await?),
            Self::Stopped(store) => {
                store.inspector().blame(&document_name(document)?, query).map_err(|problem| (*problem).into())
            }
        }
    }

    pub(crate) async fn quarantine(&self, query: &QuarantineQuery) -> Result<QuarantinePage, Failure> {
        match self {
            Self::Running { client, space } => Ok(client.quarantine(space, query).await?),
            Self::Stopped(store) => store.inspector().quarantine(query).map_err(|problem| (*problem).into()),
        }
    }

    pub(crate) async fn forks(&self, query: &ForksQuery) -> Result<ForksPage, Failure> {
        match self {
            Self::Running { client, space } => Ok(client.forks(space, query).await?),
            Self::Stopped(store) => store.inspector().forks(query).map_err(|problem| (*problem).into()),
        }
    }
}
