use std::future::{pending, ready};

use starling_crdt::base::seal::EpochKey;

use super::builder::label;
use super::*;
use crate::config::ConfigOverrides;
use crate::process::shutdown;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_requests_finish_after_the_network_fails() {
    let directory = tempfile::tempdir().expect("a directory");
    let overrides = ConfigOverrides {
        data_dir: Some(directory.path().to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let config = Config::load(overrides, |_| None).expect("a configuration");
    let node = Node::start(&config).await.expect("a node");
    node.network.shutdown().await;
    let space = |number: u8| starling_crdt::replica::LocalRequest::CreateSpace {
        name: label("shop"),
        nonce: [number; 16],
        epoch_key: EpochKey::from_bytes([number; 32]),
    };
    let waiting: Vec<_> = (0..50).map(|number| node.handle().submit(space(number)).expect("room")).collect();
    let (_trigger, shutdown) = shutdown::channel();
    assert_eq!(node.run(shutdown).await, Err(StopError::Died));
    for reply in waiting {
        assert!(reply.await.expect("a reply").is_ok());
    }
}

#[tokio::test]
async fn a_part_that_ends_by_itself_ends_the_node_and_an_api_that_was_asked_to_does_not() {
    let never = || tokio::spawn(pending::<()>());
    let (trigger, mut shutdown) = shutdown::channel();
    let mut failed = tokio::spawn(async { panic!("as a defect would") });
    let end = wait_for_stop(&mut shutdown, &mut failed, &mut never(), pending()).await;
    assert_eq!(end, StopCause::ApiFailed);
    let end = wait_for_stop(&mut shutdown, &mut never(), &mut tokio::spawn(async {}), pending()).await;
    assert_eq!(end, StopCause::Replica);
    let end = wait_for_stop(&mut shutdown, &mut never(), &mut never(), ready(())).await;
    assert_eq!(end, StopCause::Network);
    trigger.request();
    let mut served = tokio::spawn(async {});
    while !served.is_finished() {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        wait_for_stop(&mut shutdown, &mut served, &mut never(), ready(())).await,
        StopCause::Requested
    );
    let mut broken = tokio::spawn(async { panic!("as a defect would") });
    assert_eq!(
        wait_for_stop(&mut shutdown, &mut broken, &mut never(), pending()).await,
        StopCause::Requested,
        "and is told of later"
    );
}
