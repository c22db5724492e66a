use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use starling_api::undo::Undo;
use starling_crdt::base::id::{AuthorKey, StoreId};
use starling_crdt::document::{Annotation, Edit};
use starling_crdt::store::{KeyRange, Row, StoreError, StoreRead, Table};
use starling_crdt::view::Reader;
use starling_testkit::mesh::Mesh;

use super::*;

/// A store in which a prune commits after some reads.
struct Pruning {
    before: Arc<dyn StoreRead>,
    after: Arc<dyn StoreRead>,
    commits_at: usize,
    reads: AtomicUsize,
}

impl Pruning {
    fn now(&self) -> &dyn StoreRead {
        if self.reads.fetch_add(1, Ordering::Relaxed) < self.commits_at {
            &*self.before
        } else {
            &*self.after
        }
    }
}

impl StoreRead for Pruning {
    fn store_id(&self) -> StoreId {
        self.before.store_id()
    }

    fn value(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.now().value(table, key)
    }

    fn rows(&self, table: Table, range: KeyRange<'_>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.now().rows(table, range, limit)
    }

    fn last_row(&self, table: Table, range: KeyRange<'_>) -> Result<Option<Row>, StoreError> {
        self.now().last_row(table, range)
    }

    fn snapshot(&self) -> Result<Arc<dyn StoreRead>, StoreError> {
        self.now().snapshot()
    }
}

const READERS: [&str; 7] =
    ["history", "space history", "blame", "old version", "conflicts", "undo", "automerge file"];

fn read(inspector: &mut Inspector<'_>, reader: &str, first: &str, author: AuthorKey) -> String {
    let name = &DocumentName::new("doc").unwrap();
    let mut undo = Undo::default();
    undo.author = Some(author.to_string());
    undo.since = Some("1970-01-01T00:00:00Z".to_owned());
    let is_of_space = ["space history", "conflicts", "undo"].contains(&reader);
    let answer = inspector.consistently((!is_of_space).then_some(name), |it| {
        Ok(match reader {
            "history" => format!("{:?}", it.history(Some(name), &Default::default())?),
            "space history" => format!("{:?}", it.history(None, &Default::default())?),
            "blame" => format!("{:?}", it.blame(name, &Default::default())?),
            "old version" => format!("{:?}", it.read(name, Some(first), None)?),
            "conflicts" => format!("{:?}", it.space_conflicts(&Default::default())?),
            "undo" => format!("{:?}", it.plan_undo(&undo, author, &Annotation::default())?.page.items),
            _ => format!(
                "{:?}",
                it.reader
                    .export_history(it.space, name)
                    .map_err(|fault| crate::inspect::load_problem(&fault))?
            ),
        })
    });
    format!("{answer:?}")
}

#[test]
fn a_read_that_a_prune_overtakes_gives_the_answer_from_before_or_after_it() {
    for (rounds, is_deleted) in [(1, false), (2, false), (2, true)] {
        let mut mesh = Mesh::new(2, 1);
        let space = mesh.shared_space();
        let first = mesh.put(0, space, "doc", r#"{"a":0}"#).heads[0].to_string();
        for write in 0..2 * rounds {
            mesh.set(write % 2, space, "doc", "/b", &write.to_string());
        }
        mesh.run(Duration::from_secs(1));
        if is_deleted {
            mesh.write(0, space, "doc", Edit::Remove).unwrap();
        }
        mesh.set_retention(space, [10, 10], &[0]);
        mesh.run(Duration::from_secs(1));
        let before = mesh.nodes[0].store().snapshot().unwrap();
        mesh.run(Duration::from_secs(60));
        let after = mesh.nodes[0].store().snapshot().unwrap();
        assert!(mesh.retention(0, space).last_prune.is_some());
        for kind in READERS {
            // The second read finds the view that the first has cached.
            let read_twice = |commits_at| {
                let store = Arc::new(Pruning {
                    before: before.clone(),
                    after: after.clone(),
                    commits_at,
                    reads: 0.into(),
                });
                let reader = Reader::new(store.clone(), 1 << 24);
                let mut inspector = Inspector::new(&reader, space, Default::default());
                let answers = [(); 2].map(|()| read(&mut inspector, kind, &first, mesh.nodes[0].key));
                (answers, store.reads.load(Ordering::Relaxed))
            };
            let ([unpruned, _], reads) = read_twice(usize::MAX);
            let ([pruned, _], _) = read_twice(0);
            assert!(is_deleted || unpruned.starts_with("Ok"), "{kind}: {unpruned}");
            for commits_at in 0..reads {
                for answer in read_twice(commits_at).0 {
                    assert!(
                        answer == unpruned || answer == pruned,
                        "{kind}, {rounds} rounds, read {commits_at}: {answer}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_failed_read_is_repeated_only_while_commits_pass() {
    // The first `commits` reads each see a commit pass, and the first `failures` fail.
    for (commits, failures, expected) in [(1, 1, (true, 2)), (0, 9, (false, 1)), (9, 9, (false, 4))] {
        let reads = std::cell::Cell::new(0_u64);
        let outcome = repeat_if_overtaken(
            || Some(reads.get().min(commits)),
            || (),
            || {
                let problem = starling_api::Problem::new(Code::StoreFailed, "a delta is missing");
                if reads.replace(reads.get() + 1) < failures { Err(Box::new(problem)) } else { Ok(()) }
            },
        );
        assert_eq!((outcome.is_ok(), reads.get()), expected);
    }
}
