//! etcd with one member, and a client that puts and watches keys over gRPC.
//!
//! The client is written out here, since it needs so little: one call after another over an HTTP/2
//! connection (RFC 9113), headers without compression (RFC 7541), and two fields of protobuf. It opens
//! windows once and for all, answers settings and pings, takes an answer without a message for a refusal, and
//! looks for a value in what a watch tells without reading the rest.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{Outcome, Server, once_ready};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// Flags: the last frame of a stream, an acknowledgement, all headers.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
/// Bytes by which a window is opened: nearly all there may be.
const WINDOW_MORE: u32 = 0x7fff_0000;
const PUT: &str = "/etcdserverpb.KV/Put";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// A message of gRPC begins with a flag and its length.
const MESSAGE_HEAD_BYTES: usize = 5;

pub(super) struct Etcd {
    _server: Server,
    port: u16,
}

/// A port that is free now.
fn free_port() -> Outcome<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Etcd {
    pub(super) async fn start(directory: &Path) -> Outcome<Self> {
        std::fs::create_dir_all(directory)?;
        let (port, peer_port) = (free_port()?, free_port()?);
        let (clients, peers) = (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{peer_port}"));
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(directory.join("data")).args(["--name", "one", "--log-level", "error"]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        command.args(["--initial-cluster", &format!("one={peers}")]);
        let etcd = Self { _server: Server::start(&mut command, directory)?, port };
        once_ready(async || etcd.connect().await?.put("ready", "yes").await).await?;
        Ok(etcd)
    }

    pub(super) async fn connect(&self) -> Outcome<Connection> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.set_nodelay(true)?;
        let mut hello = PREFACE.to_vec();
        frame(&mut hello, SETTINGS, 0, 0, &[]);
        frame(&mut hello, WINDOW_UPDATE, 0, 0, &WINDOW_MORE.to_be_bytes());
        stream.write_all(&hello).await?;
        Ok(Connection { stream: BufReader::new(stream), next: 1 })
    }
}

/// One client's connection.
pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    /// The number of the next stream; a client's are odd.
    next: u32,
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Short text behind its length, as both HPACK and protobuf have it.
fn text(out: &mut Vec<u8>, text: impl AsRef<[u8]>) -> Outcome<()> {
    let text = text.as_ref();
    let length = u8::try_from(text.len()).ok().filter(|length| *length < 127).ok_or("a text too long")?;
    out.push(length);
    out.extend_from_slice(text);
    Ok(())
}

/// The first two fields of a message, both text.
fn fields(first: &str, second: &str) -> Outcome<Vec<u8>> {
    let mut message = vec![0x0a];
    text(&mut message, first)?;
    message.push(0x12);
    text(&mut message, second)?;
    Ok(message)
}

fn headers(path: &str) -> Outcome<Vec<u8>> {
    // Of the static table: POST, http; then names of it with values of our own, and one name of our own.
    let mut block = vec![0x83, 0x86, 0x04];
    text(&mut block, path)?;
    block.push(0x01);
    text(&mut block, "localhost")?;
    block.extend_from_slice(&[0x0f, 0x10]);
    text(&mut block, "application/grpc")?;
    block.push(0x00);
    text(&mut block, "te")?;
    text(&mut block, "trailers")?;
    Ok(block)
}

impl Connection {
    /// Puts a key, and waits for the answer.
    pub(super) async fn put(&mut self, key: &str, value: &str) -> Outcome<()> {
        let stream = self.call(PUT, &fields(key, value)?, END_STREAM).await?;
        let mut answered = false;
        loop {
            let (kind, flags, payload) = self.next_frame(stream).await?;
            answered |= kind == DATA && payload.len() > MESSAGE_HEAD_BYTES;
            if flags & END_STREAM != 0 {
                return if answered { Ok(()) } else { Err("etcd refused a write".into()) };
            }
        }
    }

    /// Watches the keys from `first` up to `end`.
    pub(super) async fn watch(mut self, first: &str, end: &str) -> Outcome<Watch> {
        let mut request = vec![0x0a];
        text(&mut request, fields(first, end)?)?;
        let stream = self.call(WATCH, &request, 0).await?;
        let mut more = Vec::new();
        frame(&mut more, WINDOW_UPDATE, 0, stream, &WINDOW_MORE.to_be_bytes());
        self.stream.write_all(&more).await?;
        let mut watch = Watch { connection: self, stream };
        // The first thing it tells is that it has begun.
        watch.told().await?;
        Ok(watch)
    }

    /// Begins a call with one message, and gives the number of its stream.
    async fn call(&mut self, path: &str, content: &[u8], flags: u8) -> Outcome<u32> {
        let stream = self.next;
        self.next += 2;
        let mut message = vec![0];
        message.extend_from_slice(&(content.len() as u32).to_be_bytes());
        message.extend_from_slice(content);
        let mut request = Vec::new();
        frame(&mut request, HEADERS, END_HEADERS, stream, &headers(path)?);
        frame(&mut request, DATA, flags, stream, &message);
        self.stream.write_all(&request).await?;
        Ok(stream)
    }

    /// Kind, flags and content of the next frame that answers on the stream.
    async fn next_frame(&mut self, stream: u32) -> Outcome<(u8, u8, Vec<u8>)> {
        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head).await?;
            let [a, b, c, kind, flags, number @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.stream.read_exact(&mut payload).await?;
            let mut reply = Vec::new();
            match kind {
                DATA | HEADERS if u32::from_be_bytes(number) == stream => return Ok((kind, flags, payload)),
                SETTINGS if flags & ACK == 0 => frame(&mut reply, SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => frame(&mut reply, PING, ACK, 0, &payload),
                RST_STREAM | GO_AWAY => return Err("etcd ended the call".into()),
                _ => {}
            }
            if !reply.is_empty() {
                self.stream.write_all(&reply).await?;
            }
        }
    }
}

/// A watch, on a connection of its own.
pub(super) struct Watch {
    connection: Connection,
    stream: u32,
}

impl Watch {
    /// Waits until it tells of this value.
    pub(super) async fn until(&mut self, value: &str) -> Outcome<()> {
        while !self.told().await?.windows(value.len()).any(|bytes| bytes == value.as_bytes()) {}
        Ok(())
    }

    async fn told(&mut self) -> Outcome<Vec<u8>> {
        loop {
            match self.connection.next_frame(self.stream).await? {
                (_, flags, _) if flags & END_STREAM != 0 => return Err("etcd ended the watch".into()),
                (DATA, _, payload) => return Ok(payload),
                _ => {}
            }
        }
    }
}
