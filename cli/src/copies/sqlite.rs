//! A copy of documents in a SQLite database, for `sql` and `sync --sqlite`.

pub(crate) mod copy;
pub(crate) mod database;
pub(crate) mod index;
pub(crate) mod integrity;
pub(crate) mod lock;
use std::path::Path;

use starling_api::ExitCode as Exit;

use crate::copies::sqlite::copy::{Copy, Selection};
use crate::copies::sqlite::database::Database;
use crate::copies::sqlite::index::Index;
use crate::remote::connect::Session;
use crate::signals::Signals;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::run::Run;

/// The options of `sync --sqlite`.
pub(crate) struct SyncTo<'a> {
    pub(crate) path: &'a Path,
    pub(crate) indexes: Vec<Index>,
    pub(crate) adopt: bool,
}

/// Keeps a SQLite file equal to the selected documents.
pub(crate) async fn sync(global: &Global, selection: Selection, to: SyncTo<'_>) -> Outcome {
    let session = Session::open(global)?;
    let lock = lock::Lock::take(to.path)?;
    let mut signals = Signals::listen().map_err(|error| Failure::failed("cannot start").caused_by(&error))?;
    let run = selection.run;
    let job = async {
        let database = Database::open(to.path, lock, to.indexes)?;
        Copy::open(&session, "sync", selection, database, to.adopt).await?.run().await
    };
    tokio::select! {
        ended = job => ended.map(|()| Exit::Done),
        () = signals.received() => Ok(if run == Run::Once { Exit::Interrupted } else { Exit::Done }),
    }
}
