//! The memory estimates of cached and queued documents are within a factor of two of the bytes allocated.
//!
//! This is a program of its own, because it replaces the allocator.

use starling_crdt::base::id::{Actor, DocumentName};
use starling_crdt::document::edit_bytes;
use starling_crdt::document::{Commit, Edit, Json};
use starling_crdt::history::{DocumentHistory, chunks_up_to, frontier};
use starling_crdt::replica::Part;
use starling_crdt::replica::{Condition, Write};
use starling_crdt::view::{BuiltView, WriterView};
use starling_testkit::mesh::Mesh;

const SHAPES: [&str; 7] = ["string", "flat", "nested", "records", "numbers", "text", "counters"];

/// A document of about this size. Versions differ in one field.
fn document(shape: &str, bytes: usize, version: usize) -> String {
    let repeat =
        |item: &dyn Fn(usize) -> String| Vec::from_iter((0..bytes / item(100).len()).map(item)).join(",");
    let body = match shape {
        "string" => format!(r#""body":"{}""#, "x".repeat(bytes)),
        "flat" => repeat(&|n| format!(r#""setting-{n}":"value-{n}""#)),
        "nested" => repeat(&|n| format!(r#""flag-{n}":{{"state":"ENABLED","percent":{n}}}"#)),
        "records" => format!(
            r#""items":[{}]"#,
            repeat(&|n| format!(r#"{{"sku":"item-{n}","price":{n},"tags":["a"]}}"#))
        ),
        "numbers" => format!(r#""items":[{}]"#, repeat(&|n| (1_000 + n).to_string())),
        "text" => format!(r#""body":{{"$text":"{}"}}"#, repeat(&|n| format!("line {n} of a file\\n"))),
        _ => repeat(&|n| format!(r#""stock-{n}":{{"$counter":{n}}}"#)),
    };
    format!(r#"{{"version":{version},{body}}}"#)
}

fn put(text: &str) -> Edit {
    Edit::Put { value: Json::parse(text).unwrap(), base: None }
}

/// The estimate divided by the bytes that dropping the value frees.
fn ratio<T>(value: T, estimate: impl Fn(&T) -> usize) -> f64 {
    let estimate = estimate(&value);

    estimate as f64 / -allocation_counter::measure(|| drop(value)).bytes_current as f64
}

/// Writes on the fast path if that is possible, as the replica does.
fn edited(mut view: WriterView, versions: &[String]) -> WriterView {
    let commit = Commit { actor: Actor([1; Actor::LEN]), time_seconds: 0, message: None };
    match versions.iter().all(|text| view.edit(commit, &put(text)).unwrap().is_some()) {
        true => view,
        false => edited(WriterView::to_build(), versions),
    }
}

fn ratios(versions: &[String]) -> [(&'static str, f64); 7] {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.create_space(0);
    versions.iter().for_each(|text| drop(mesh.put(0, space, "doc", text)));
    let store = mesh.nodes[0].store();
    let index = mesh.nodes[0].reader.space(space).unwrap().index;
    let name: DocumentName = "doc".parse().unwrap();

    let mut read = BuiltView::empty();
    read.refresh(store, index, &name).unwrap();
    read.document().read(None, None).unwrap();
    let mut loaded = WriterView::new();
    loaded.refresh(store, index, &name).unwrap();
    let mut history = DocumentHistory::default();
    let tips = frontier(store, index, &name).unwrap();
    for chunk in chunks_up_to(store, index, &name, &tips, &Default::default(), &|_| false).unwrap() {
        history.insert(&chunk);
    }
    let write = Write {
        space,
        document: name,
        edit: put(&versions[0]),
        condition: Condition::default(),
        request_id: None,
    };
    [
        ("line of a batch", ratio(put(&versions[0]), edit_bytes)),
        ("queued write", ratio(Part::packed(write), Part::weight)),
        ("written view", ratio(edited(WriterView::new(), versions), WriterView::approximate_bytes)),
        ("built view", ratio(edited(WriterView::to_build(), versions), WriterView::approximate_bytes)),
        ("loaded view", ratio(loaded, WriterView::approximate_bytes)),
        ("reader's view", ratio(read, BuiltView::approximate_bytes)),
        ("history", ratio(Box::new(history), |history| history.approximate_bytes())),
    ]
}

#[test]
fn estimates_are_within_a_factor_of_two_of_the_allocated_bytes() {
    let mut wrong = Vec::new();
    for shape in SHAPES {
        for (bytes, changes) in [(5_000, 1), (50_000, 1), (5_000, 30)] {
            let versions = Vec::from_iter((0..changes).map(|version| document(shape, bytes, version)));
            let ratios = ratios(&versions);
            println!("{shape} {bytes} {changes}: {ratios:.2?}");
            let outside = ratios.into_iter().filter(|(_, ratio)| !(0.5..=2.0).contains(ratio));
            wrong.extend(outside.map(|(what, _)| (what, shape, bytes, changes)));
        }
    }
    assert_eq!(wrong, []);
}
