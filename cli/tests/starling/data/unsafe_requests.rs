//! Names and requests that an HTTP client could take to mean something else.

use starling_api::Code;

use crate::support::run_with_input;
use crate::support::spaces::founder;
use crate::support::unchecked::write_unchecked;
use crate::support::watched::Watched;

#[test]
fn dot_segments_are_refused_in_new_names_and_reported_in_existing_ones() {
    let directory = tempfile::tempdir().unwrap();
    founder(directory.path()).kill();
    let old = "tmp/../config/web";
    write_unchecked(directory.path(), old, r#"{"n":1}"#);
    let node = Watched::start(directory.path(), &["--name", "one"]);
    for name in [".", "..", "a/./b", "a/..", "../a", "a//b"] {
        assert!(node.run(&["put", name, "{}"]).expect(2).stderr.contains("segment"));
        let headers = "content-length: 2";
        node.refuses_request(
            &format!("PUT /v1/spaces/shop/docs/{name}"),
            headers,
            b"{}",
            Code::BadDocumentName,
        );
    }
    for command in [&["batch"][..], &["batch", "--dry-run"]] {
        let batch = run_with_input(node.command(command), r#"{"op":"put","doc":"a/../b","value":{}}"#);
        assert!(batch.code != Some(0) && batch.stderr.contains("segment"), "{}", batch.stderr);
    }
    for name in ["config/web", ".hidden", "a/...", "a..b"] {
        node.run(&["put", name, "{}"]).expect(0);
    }
    for _ in 0..2 {
        let status = node.run(&["status"]).expect(0).stdout;
        assert!(status.contains("unsafe-name") && status.contains(&format!("{old:?} by ")), "{status}");
    }
    node.run(&["set", old, "/n", "2"]).expect(0);
    assert_eq!(node.run(&["get", old, "/n"]).expect(0).line(), "2");
    node.run(&["rm", old]).expect(0);
    node.run(&["get", "config/web"]).expect(0);
    node.run(&["put", old, "{}"]).expect(2);
    assert!(!node.run(&["status"]).expect(0).stdout.contains("unsafe-name"));
}

#[test]
fn a_partial_put_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = Watched::start(directory.path(), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    let headers = "content-length: 2\r\ncontent-range: bytes 0-1/9";
    node.refuses_request("PUT /v1/spaces/shop/docs/a", headers, b"{}", Code::BadRequest);
    node.run(&["get", "a"]).expect(3);
}
