//! A transport that applies the node's [`Egress`] settings to every dial, and resolves host names unless a proxy does.
//!
//! It uses the system resolver and has no cache of its own, so a changed address, name server or hosts file applies
//! from the next dial. If a name has several addresses, the first to connect wins. One name may list a whole fleet, so
//! a connection to this node itself is used only if no other node connects in time.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, select_all};
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use starling_crdt::base::locks::lock;
use tokio::time::{Instant, timeout_at};

use super::egress::Egress;
use crate::network::address::{TransportKind, is_relayed};

/// Maximum addresses tried per name. The rest are skipped; the next lookup may return a different order.
const ADDRESSES_OF_NAME_MAX: usize = 8;

/// Delay before also trying a name's next address (RFC 8305, section 5). A shorter delay opens needless connections; a
/// longer one lets a dead address delay a working one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Time to wait for another node after connecting to this node itself. A shorter wait misses slow nodes. With a longer
/// one, an unresponsive node makes the whole dial time out, with a less useful error.
const OTHER_NODE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Resolves a name to its current addresses.
pub(crate) type Lookup = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> + Send + Sync>;

/// The system resolver: the hosts file, name servers and any other configured source.
pub(crate) fn system_resolver() -> Lookup {
    Arc::new(|name| {
        let found = async move {
            let found = tokio::net::lookup_host((name, 0)).await?;
            Ok(found.map(|address| address.ip()).collect())
        };
        found.boxed()
    })
}

/// Returns true if a connection leads to this node itself.
pub(crate) type IsOwn<O> = Arc<dyn Fn(&O) -> bool + Send + Sync>;

/// Adds name resolution to a transport that accepts only IP addresses.
pub(crate) struct ResolvingTransport<T: Transport> {
    inner: Arc<Mutex<T>>,
    lookup: Lookup,
    is_own: IsOwn<T::Output>,
    egress: Egress,
}

impl<T: Transport> ResolvingTransport<T> {
    pub(crate) fn new(inner: T, lookup: Lookup, is_own: IsOwn<T::Output>, egress: Egress) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)), lookup, is_own, egress }
    }

    fn inner(&self) -> MutexGuard<'_, T> {
        lock(&self.inner)
    }
}

/// A filter for the requested IP version.
type IpFilter = fn(&IpAddr) -> bool;

/// The host name in an address, and the filter for its IP version.
pub(crate) fn name_of(address: &Multiaddr) -> Option<(String, IpFilter)> {
    match address.iter().next()? {
        Protocol::Dns(name) => Some((name.into_owned(), |_| true)),
        Protocol::Dns4(name) => Some((name.into_owned(), IpAddr::is_ipv4)),
        Protocol::Dns6(name) => Some((name.into_owned(), IpAddr::is_ipv6)),
        _ => None,
    }
}

/// Replaces the host name in `address` with `ip`. A WebSocket keeps its name after `ip`, for TLS and the `Host` header.
fn resolved(address: &Multiaddr, ip: IpAddr) -> Option<Multiaddr> {
    if TransportKind::of(address) == TransportKind::WebSocket {
        return Some(std::iter::once(ip.into()).chain(address).collect());
    }
    address.replace(0, |_| Some(ip.into()))
}

async fn dial_name<T>(
    inner: Arc<Mutex<T>>,
    lookup: Lookup,
    is_own: IsOwn<T::Output>,
    address: Multiaddr,
    options: DialOpts,
) -> io::Result<T::Output>
where
    T: Transport<Error = io::Error>,
    T::Dial: Send,
    T::Output: Send,
{
    let Some((name, is_wanted_version)) = name_of(&address) else {
        return Err(io::Error::other("the address has no host name"));
    };
    let found = lookup(name.clone()).await;
    let found = found
        .map_err(|error| io::Error::new(error.kind(), format!("cannot look up the host {name}: {error}")))?;
    let found = found.into_iter().filter(is_wanted_version).take(ADDRESSES_OF_NAME_MAX);
    let attempts: Vec<_> = (0..)
        .zip(found.filter_map(|ip| resolved(&address, ip)))
        .map(|(index, address)| {
            let inner = &inner;
            let attempt = async move {
                tokio::time::sleep(ATTEMPT_DELAY * index).await;
                let dial = lock(inner).dial(address, options);
                match dial {
                    Ok(dial) => dial.await,
                    Err(TransportError::Other(error)) => Err(error),
                    Err(unsupported) => Err(io::Error::other(unsupported.to_string())),
                }
            };
            Box::pin(attempt)
        })
        .collect();
    if attempts.is_empty() {
        let message = format!("the host {name} has no address of the requested IP version");
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    prefer_other_node(attempts, is_own, OTHER_NODE_WAIT_MAX).await
}

/// Starts the attempts one after another, without waiting for failures, and returns the first connection.
pub(crate) async fn first_to_connect<O>(
    attempts: impl Iterator<Item = impl Future<Output = io::Result<O>>>,
) -> io::Result<O> {
    let staggered = (0..).zip(attempts.take(ADDRESSES_OF_NAME_MAX)).map(|(index, attempt)| {
        Box::pin(async move {
            if index > 0 {
                tokio::time::sleep(ATTEMPT_DELAY * index).await;
            }
            attempt.await
        })
    });
    prefer_other_node(staggered.collect(), Arc::new(|_| false), Duration::ZERO).await
}

/// Returns the first connection to another node. Falls back to a connection to this node if no other succeeds within
/// `wait_max` after it.
async fn prefer_other_node<O>(
    mut attempts: Vec<impl Future<Output = io::Result<O>> + Unpin>,
    is_own: IsOwn<O>,
    wait_max: Duration,
) -> io::Result<O> {
    let mut result: io::Result<O> = Err(io::ErrorKind::NotFound.into());
    let mut give_up: Option<Instant> = None;
    while !attempts.is_empty() {
        let next = select_all(attempts);
        let answered = match give_up {
            None => Ok(next.await),
            Some(at) => timeout_at(at, next).await,
        };
        let Ok((outcome, _, others)) = answered else { break };
        attempts = others;
        match outcome {
            Ok(output) if !is_own(&output) => return Ok(output),
            // Keep a connection to this node in preference to a later error.
            Err(_) if result.is_ok() => {}
            outcome => result = outcome,
        }
        if result.is_ok() && give_up.is_none() {
            give_up = Some(Instant::now() + wait_max);
        }
    }
    result
}

impl<T> Transport for ResolvingTransport<T>
where
    T: Transport<Error = io::Error> + Send + Unpin + 'static,
    T::Dial: Send + 'static,
    T::Output: Send + 'static,
{
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<T::Output>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        // A circuit uses the open connection to its relay.
        let is_relayed = is_relayed(&address);
        if let Some(reason) = self.egress.refusal_of(TransportKind::of(&address)).filter(|_| !is_relayed) {
            return Err(TransportError::Other(io::Error::other(reason)));
        }
        if is_relayed || name_of(&address).is_none() || self.egress.proxy_to(&address).is_some() {
            return Ok(self.inner().dial(address, options)?.boxed());
        }
        let inner = self.inner.clone();
        let lookup = self.lookup.clone();
        let is_own = self.is_own.clone();
        Ok(dial_name(inner, lookup, is_own, address, options).boxed())
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        loop {
            match Pin::new(&mut *self.inner()).poll(context) {
                // Every relay reports all its addresses. `Relays` knows the one that works.
                Poll::Ready(TransportEvent::NewAddress { listen_addr, .. }) if is_relayed(&listen_addr) => {}
                other => return other,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;
    use libp2p::tcp;

    use super::*;

    const OPTIONS: DialOpts = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };

    /// A resolver that returns each result in turn, and then repeats the last.
    fn scripted_lookup(answers: Vec<Vec<&'static str>>) -> Lookup {
        let answers = Mutex::new(answers);
        Arc::new(move |_| {
            let mut answers = lock(&answers);
            let answer = if answers.len() > 1 { answers.remove(0) } else { answers[0].clone() };
            let found = answer.into_iter().map(|text| text.parse().expect("an address")).collect();
            std::future::ready(Ok(found)).boxed()
        })
    }

    async fn dial(
        transport: &mut ResolvingTransport<tcp::tokio::Transport>,
        address: &str,
    ) -> Result<String, String> {
        let address = address.parse().expect("a multiaddr");
        let dial = transport.dial(address, OPTIONS).expect("an address that can be dialled");
        let stream = tokio::time::timeout(Duration::from_secs(20), dial).await.expect("in time");
        let stream = stream.map_err(|error| error.to_string())?;
        Ok(stream.0.peer_addr().expect("a connected stream").ip().to_string())
    }

    /// A transport that treats 127.0.0.2 as this node.
    fn transport(lookup: Lookup) -> ResolvingTransport<tcp::tokio::Transport> {
        let is_own = |stream: &tcp::tokio::TcpStream| {
            stream.0.peer_addr().is_ok_and(|address| address.ip() == IpAddr::from([127, 0, 0, 2]))
        };
        ResolvingTransport::new(tcp::tokio::Transport::default(), lookup, Arc::new(is_own), Egress::default())
    }

    #[tokio::test]
    async fn a_name_is_resolved_at_every_dial() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = format!("/dns4/harbour.example/tcp/{}", listener.local_addr().expect("an address").port());
        let mut transport = transport(scripted_lookup(vec![vec!["127.0.0.2"], vec!["127.0.0.1"]]));
        dial(&mut transport, &at).await.expect_err("nobody listens there");
        assert_eq!(dial(&mut transport, &at).await, Ok("127.0.0.1".to_owned()));
    }

    #[tokio::test]
    async fn of_several_addresses_the_one_that_answers_is_taken_although_another_leads_nowhere() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        // A listener with a full backlog drops further connection attempts, as a firewall would.
        let silent = tokio::net::TcpSocket::new_v4().expect("a socket");
        silent.bind(([127, 0, 0, 8], port).into()).expect("the same port");
        let _silent = silent.listen(0).expect("a listener");
        let _queued = tokio::net::TcpStream::connect(("127.0.0.8", port)).await.expect("one connection fits");
        let mut transport = transport(scripted_lookup(vec![vec!["127.0.0.8", "127.0.0.9", "127.0.0.1"]]));
        assert_eq!(
            dial(&mut transport, &format!("/dns/harbour.example/tcp/{port}")).await,
            Ok("127.0.0.1".to_owned())
        );
    }

    #[tokio::test]
    async fn a_fleet_name_resolves_to_this_node_only_if_no_other_answers() {
        let listener = tokio::net::TcpListener::bind("0.0.0.0:0").await.expect("a port");
        let at = format!("/dns/fleet.example/tcp/{}", listener.local_addr().expect("an address").port());
        let mut transport =
            transport(scripted_lookup(vec![vec!["127.0.0.2", "127.0.0.1"], vec!["127.0.0.2", "::1"]]));
        assert_eq!(dial(&mut transport, &at).await, Ok("127.0.0.1".to_owned()));
        assert_eq!(dial(&mut transport, &at).await, Ok("127.0.0.2".to_owned()));
    }

    #[tokio::test]
    async fn this_node_itself_is_taken_although_another_host_of_the_name_stays_silent() {
        let own = std::future::ready(io::Result::Ok("this node")).boxed();
        let silent = std::future::pending::<io::Result<&str>>().boxed();
        let is_own: IsOwn<&str> = Arc::new(|_| true);
        let taken = prefer_other_node(vec![silent, own], is_own, Duration::from_millis(1));
        let taken = tokio::time::timeout(Duration::from_secs(20), taken).await.expect("in time");
        assert_eq!(taken.expect("a connection"), "this node");
    }

    #[tokio::test]
    async fn resolution_failures_name_the_host() {
        let mut transport = transport(scripted_lookup(vec![vec!["127.0.0.1"]]));
        let message = dial(&mut transport, "/dns6/harbour.example/tcp/1").await.expect_err("it has none");
        assert!(message.contains("harbour.example has no address"), "{message}");
        let lost = Arc::new(|_| std::future::ready(Err(io::Error::other("no name server"))).boxed());
        let mut transport = self::transport(lost);
        let message = dial(&mut transport, "/dns/harbour.example/tcp/1").await.expect_err("nobody knows it");
        assert_eq!(message, "cannot look up the host harbour.example: no name server");
    }

    #[tokio::test]
    async fn the_system_knows_the_names_of_this_host() {
        let found = system_resolver()("localhost".to_owned()).await.expect("an answer");
        assert!(found.iter().any(IpAddr::is_loopback), "{found:?}");
    }
}
