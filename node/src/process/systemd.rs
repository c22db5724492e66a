//! Notifications to systemd: readiness, startup status, stop time and the watchdog, as in sd_notify(3).
//!
//! Nothing is sent unless `NOTIFY_SOCKET` is set. systemd arms the watchdog only between `READY=1` and the stop, so a
//! long start or stop needs no keep-alives.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io, process};

use tokio::time::{Instant, sleep};

use super::Owner;

/// Startup time that a waiting node requests from systemd. It equals the shipped unit's timeout.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Time that a node requests for the rest of its stop, after the drain.
const STOP_TIME: Duration = Duration::from_secs(10);

/// Longest wait for room in systemd's socket. After it the notification is dropped and logged.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Progress checks per watchdog timeout. A replica step may take the timeout less one interval.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// Notifies systemd that the node has started (`Type=notify`). Does nothing unless `NOTIFY_SOCKET` is set.
pub fn notify_started() {
    notify("READY=1\n");
}

/// Shows in `systemctl status` why the node has not started yet, and restarts systemd's startup timeout.
pub(crate) fn notify_waiting(owner: Owner, status: &str) {
    notify_if_owned(owner, &format!("STATUS={status}\nEXTEND_TIMEOUT_USEC={}\n", START_TIMEOUT.as_micros()));
}

/// Asks systemd for enough time to stop after a drain of this length.
pub(crate) fn notify_draining(owner: Owner, timeout: Duration) {
    notify_if_owned(owner, &format!("EXTEND_TIMEOUT_USEC={}\n", (timeout + STOP_TIME).as_micros()));
}

/// Removes the status that [`notify_waiting`] set.
pub(crate) fn notify_wait_ended(owner: Owner) {
    notify_if_owned(owner, "STATUS=\n");
}

/// The service's watchdog (`WatchdogSec`).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Watchdog {
    timeout: Duration,
}

impl Watchdog {
    /// Returns the watchdog if systemd expects keep-alives from this process.
    pub(crate) fn from_environment() -> Option<Self> {
        Self::parse(&env::var("WATCHDOG_USEC").ok()?, env::var("WATCHDOG_PID").ok().as_deref())
    }

    fn parse(micros: &str, pid: Option<&str>) -> Option<Self> {
        let timeout = Duration::from_micros(micros.parse().ok()?);
        let is_own = pid.is_none_or(|pid| pid.parse() == Ok(process::id()));
        (is_own && !timeout.is_zero()).then_some(Self { timeout })
    }

    /// Sends a keep-alive after each check at which `made_progress` returns true. Never returns.
    ///
    /// It runs on the async runtime, so the keep-alives also end if the API and the network hang.
    pub(crate) async fn feed(self, mut made_progress: impl FnMut() -> bool) {
        let mut silent_since = Some(Instant::now());
        loop {
            if made_progress() {
                notify("WATCHDOG=1\n");
                silent_since = Some(Instant::now());
            } else if let Some(since) = silent_since.take_if(|since| since.elapsed() >= self.timeout / 2) {
                tracing::error!(
                    event = "replica_stalled",
                    stalled_s = since.elapsed().as_secs(),
                    watchdog_s = self.timeout.as_secs(),
                    "the replica makes no progress, so systemd will restart the node; the disk may be stalled"
                );
            }
            sleep(self.timeout / CHECKS_PER_TIMEOUT).await;
        }
    }
}

fn notify_if_owned(owner: Owner, message: &str) {
    if owner == Owner::Node {
        notify(message);
    }
}

fn notify(message: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket, message) {
        tracing::warn!(event = "notify_failed", %error, "cannot notify the service manager");
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => crate::process::platform::abstract_socket(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watchdog_needs_a_timeout_and_no_other_process_id() {
        let own = process::id().to_string();
        let on = || Some(Watchdog { timeout: Duration::from_secs(3) });
        for (micros, pid, expected) in [
            ("3000000", Some(own.as_str()), on()),
            ("3000000", None, on()),
            ("3000000", Some("0"), None),
            ("0", None, None),
            ("3s", None, None),
        ] {
            assert_eq!(Watchdog::parse(micros, pid), expected, "{micros} {pid:?}");
        }
    }
}
