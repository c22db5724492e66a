//! A site's peer port, optionally behind a TCP proxy that adds latency.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// Maximum reads in flight in one direction. Beyond it, TCP flow control stops the sender.
const IN_FLIGHT_MAX: usize = 4_096;

/// The port on which a server listens, and the port to which its peers connect.
pub(super) struct Link {
    pub(super) listen: u16,
    pub(super) advertise: u16,
}

pub(super) fn free_port() -> io::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Link {
    /// The proxy runs until the process ends.
    pub(super) fn new(round_trip: Duration) -> io::Result<Self> {
        let listen = free_port()?;
        if round_trip.is_zero() {
            return Ok(Self { listen, advertise: listen });
        }
        let proxy = TcpListener::bind("127.0.0.1:0")?;
        let advertise = proxy.local_addr()?.port();
        thread::spawn(move || -> io::Result<()> {
            loop {
                let (peer, _) = proxy.accept()?;
                // The server may not listen yet; its peer dials again.
                let Ok(server) = TcpStream::connect(("127.0.0.1", listen)) else { continue };
                forward(peer.try_clone()?, server.try_clone()?, round_trip / 2);
                forward(server, peer, round_trip / 2);
            }
        });
        Ok(Self { listen, advertise })
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, in_flight) = sync_channel(IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        to.set_nodelay(true)?;
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Both)
    });
}
