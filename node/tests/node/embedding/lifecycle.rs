//! Starting, joining and stopping.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use starling_node::api::token::CreateToken;
use starling_node::api::{Client, NodeAddress, space::Role};
use starling_node::testing::Fleet;
use starling_node::{EmbeddedError, SpaceClient};

use super::{Number, Outcome, TIMEOUT, local, ticket};

#[tokio::test]
async fn a_directory_of_any_length_starts_again_after_a_stop_or_a_drop() -> Outcome {
    let home = tempfile::tempdir()?;
    for directory in ["short", &"long".repeat(30)].map(|name| home.path().join(name)) {
        let node = local(&directory).start().await?;
        let (shop, same) = tokio::try_join!(node.open_or_create("shop"), node.open_or_create("shop"))?;
        assert_eq!(shop.space(), same.space());
        shop.put("a", &Number { n: 1 }).await?;
        assert!(matches!(local(&directory).start().await, Err(EmbeddedError::Start(_))));
        node.stop().await?;
        assert!(shop.get::<Number>("a").await.is_err());
        drop(local(&directory).start().await?);
        let node = local(&directory).start().await?;
        assert_eq!(node.open_or_create("shop").await?.get("a").await?, Some(Number { n: 1 }));
    }
    Ok(())
}

#[tokio::test]
async fn a_setting_that_cannot_take_effect_is_refused() -> Outcome {
    let home = tempfile::tempdir()?;
    for (key, value, reason) in [
        ("profil", "leaf", "did you mean `profile`"),
        ("profile", "moon", "profile: invalid value"),
        ("listen", "", "the value is empty"),
        ("log_level", "debug", "installs no logger"),
        ("data_dir", "other", "Embedded::builder"),
        ("behind_proxy", "true", "http must also be set"),
        ("drain_timeout", "soon", "drain_timeout: invalid value"),
    ] {
        let error = local(home.path()).set(key, value).start().await.expect_err(key).to_string();
        assert!(error.contains(reason), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn a_client_on_tcp_needs_a_token() -> Outcome {
    let home = tempfile::tempdir()?;
    // No other test binds this address, so the port stays free.
    let host = if cfg!(target_os = "linux") { "127.0.0.90:0" } else { "127.0.0.1:0" };
    let address = std::net::TcpListener::bind(host)?.local_addr()?;
    let node = local(home.path()).set("http", address).start().await?;
    node.open_or_create("shop").await?;
    let client = Client::from_url(&format!("http://{address}"))?;
    let refused = client.create_space("other").await.expect_err("no token");
    assert_eq!(refused.problem().map(|problem| problem.status), Some(401));

    let mut request = CreateToken::new("app", Role::Writer);
    request.space = Some("shop".to_owned());
    request.prefix = Some("app/".to_owned());
    let secret = node.client().create_token(&request).await?.secret.ok_or("no secret")?;
    let shop = SpaceClient::new(client.with_token(&secret)?, "shop");
    shop.put("app/a", &Number { n: 1 }).await?;
    let refused = shop.follow::<Number>("other/").await.expect_err("another prefix");
    assert_eq!(refused.problem().map(|problem| problem.status), Some(403));
    let mut numbers = shop.follow::<Number>("app/").await?;
    node.client().revoke_token("app").await?;
    let stopped = tokio::time::timeout(TIMEOUT, numbers.changed()).await?.expect_err("revoked");
    assert_eq!(stopped.problem().map(|problem| problem.status), Some(401));
    assert!(!numbers.is_current());
    assert_eq!(numbers.get("app/a"), Some(Number { n: 1 }));
    Ok(())
}

#[tokio::test]
async fn a_join_waits_for_the_documents_and_needs_a_member_only_once() -> Outcome {
    let home = tempfile::tempdir()?;
    let fleet = Fleet::start(1).await?;
    fleet.space(0).put("a", &Number { n: 1 }).await?;
    let used = ticket(fleet.space(0)).await?;
    let node = local(home.path().join("first")).start().await?;
    let shop = node.join(&used).await?.with_retry_timeout(Duration::ZERO);
    assert_eq!(shop.get("a").await?, Some(Number { n: 1 }));
    node.stop().await?;

    let node = local(home.path().join("second")).start().await?;
    assert!(matches!(node.join(&used).await, Err(EmbeddedError::JoinRefused { .. })));
    node.join(&ticket(fleet.space(0)).await?).await?;
    node.stop().await?;
    drop(fleet);

    let node = local(home.path().join("first")).start().await?;
    assert_eq!(node.join(&used).await?.follow("").await?.get("a"), Some(Number { n: 1 }));

    let node = local(home.path().join("third")).join_timeout(Duration::ZERO).start().await?;
    assert!(matches!(node.join(&used).await, Err(EmbeddedError::JoinTimedOut { .. })));
    let unsynced = SpaceClient::new(node.client().clone(), "test").with_retry_timeout(Duration::ZERO);
    assert!(unsynced.get::<Number>("a").await.is_err(), "the document is not known to be absent");
    Ok(())
}

/// Writes a document that is too large for gossip, so that a member has to fetch it from this node.
async fn put_large(space: &SpaceClient, name: &str) -> Outcome {
    let noise =
        String::from_iter((0..20_000_u64).map(|n| format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    space.put(name, &serde_json::json!({"n": 1, "noise": noise})).await?;
    Ok(())
}

#[tokio::test]
async fn an_embedded_node_hands_over_its_writes_when_it_stops() -> Outcome {
    let home = tempfile::tempdir()?;
    let fleet = Fleet::start(1).await?;
    let node = local(home.path()).start().await?;
    put_large(&node.join(&ticket(fleet.space(0)).await?).await?, "a").await?;
    node.stop().await?;
    assert_eq!(fleet.space(0).get("a").await?, Some(Number { n: 1 }));
    Ok(())
}

#[tokio::test]
async fn starlingd_hands_over_its_writes_when_it_stops() -> Outcome {
    let home = tempfile::tempdir()?;
    let fleet = Fleet::start(1).await?;
    let mut daemon = tokio::process::Command::new(env!("CARGO_BIN_EXE_starlingd"))
        .env_clear()
        .env("STARLING_DATA_DIR", home.path())
        .env("STARLING_PROFILE", "local")
        .env("STARLING_JOIN", ticket(fleet.space(0)).await?)
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    // The client retries until the node has started and joined.
    put_large(&SpaceClient::new(Client::new(NodeAddress::Unix(home.path().join("api.sock"))), "test"), "a")
        .await?;
    kill_process(daemon.id().and_then(|id| Pid::from_raw(id as i32)).ok_or("it has ended")?, Signal::TERM)?;
    assert!(daemon.wait().await?.success());
    assert_eq!(fleet.space(0).get("a").await?, Some(Number { n: 1 }));
    Ok(())
}

/// Runs itself in a child process, because signal handlers and variables belong to the whole process.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn signals_variables_and_systemd_are_left_to_the_application() -> Outcome {
    let home = tempfile::tempdir()?;
    let path = |name| home.path().join(name).display().to_string();
    if std::env::var_os("STARLING_TEST_CHILD").is_none() {
        let systemd = std::os::unix::net::UnixDatagram::bind(path("notify"))?;
        systemd.set_nonblocking(true)?;
        let child = std::process::Command::new(std::env::current_exe()?)
            .arg("signals_variables_and_systemd_are_left_to_the_application")
            .envs([
                ("STARLING_TEST_CHILD", "1"),
                ("STARLING_DRAIN_TIMEOUT", "invalid"),
                ("NOTIFY_SOCKET", &path("notify")),
            ])
            .output()?;
        assert!(String::from_utf8_lossy(&child.stdout).contains("ok. 1 passed"), "{child:?}");
        assert!(systemd.recv(&mut [0; 64]).is_err(), "systemd was notified");
        return Ok(());
    }
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    std::fs::write(path("cert"), certified.cert.pem())?;
    std::fs::write(path("key"), certified.signing_key.serialize_pem())?;
    std::fs::create_dir(path("secrets"))?;
    let handlers = || -> Outcome<String> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        Ok(status.lines().find(|line| line.starts_with("SigCgt")).ok_or("no mask")?.to_owned())
    };
    // The C library installs handlers of its own with the first thread.
    tokio::task::spawn_blocking(|| ()).await?;
    let before = handlers()?;
    let builder = local(path("data")).set("http", "127.0.0.1:0").set("bootstrap", path("secrets"));
    let node = builder.set("tls_cert", path("cert")).set("tls_key", path("key")).start().await?;
    node.open_or_create("shop").await?;
    node.stop().await?;
    assert_eq!(handlers()?, before);
    assert!(!tracing::dispatcher::has_been_set());
    Ok(())
}

#[tokio::test]
async fn a_joining_node_opens_its_space_once_the_restarted_founder_is_back() -> Outcome {
    let home = tempfile::tempdir()?;
    let builder = |name| local(home.path().join(name));
    let first = builder("first").start().await?;
    let shop = first.open_or_create("shop").await?;
    shop.put("a", &Number { n: 1 }).await?;
    let ticket = ticket(&shop).await?;
    first.stop().await?;

    let second =
        builder("second").set("join", ticket).join_timeout(Duration::from_millis(100)).start().await?;
    assert!(matches!(second.open_or_create("shop").await, Err(EmbeddedError::JoinTimedOut { .. })));
    let numbers = SpaceClient::new(second.client().clone(), "shop").follow_local::<Number>("").await?;
    assert!(!numbers.is_current() && numbers.snapshot().is_empty());
    second.stop().await?;

    let _first = builder("first").start().await?;
    let second = builder("second").start().await?;
    assert_eq!(second.open_or_create("shop").await?.list::<Number>("").await?.len(), 1);
    numbers.catch_up().await?;
    assert_eq!(numbers.get("a"), Some(Number { n: 1 }));
    Ok(())
}

#[tokio::test]
async fn a_copied_directory_opens_without_its_peers() -> Outcome {
    let (original, copy) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let node = local(original.path()).start().await?;
    let shop = node.open_or_create("shop").await?;
    ticket(&shop).await?;
    shop.put("a", &Number { n: 1 }).await?;
    node.stop().await?;
    for file in ["identity.pem", "store.redb", "sync.json"] {
        std::fs::copy(original.path().join(file), copy.path().join(file))?;
    }
    let node = local(copy.path()).start().await?;
    assert_eq!(node.client().status().await?.first_syncs.len(), 1);
    assert_eq!(node.open_or_create("shop").await?.get("a").await?, Some(Number { n: 1 }));
    Ok(())
}
