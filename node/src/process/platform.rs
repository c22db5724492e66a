//! The system calls that differ between Linux and macOS.

#[cfg(target_os = "linux")]
pub(crate) use linux::{abstract_socket, host_memory, limit_unsent_bytes, set_stall_timeout};
#[cfg(not(target_os = "linux"))]
pub(crate) use other::{abstract_socket, host_memory, limit_unsent_bytes, set_stall_timeout};

/// The size of `sun_path`, less its terminating zero.
pub(crate) const SOCKET_PATH_BYTES_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;
    use std::time::Duration;

    use tokio::net::{TcpListener, TcpStream};

    pub(crate) fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    pub(crate) fn set_stall_timeout(listener: &TcpListener, timeout: Duration) -> io::Result<()> {
        socket2::SockRef::from(listener).set_tcp_user_timeout(Some(timeout))
    }

    /// Limits the bytes that wait in the kernel. It is only a hint.
    pub(crate) fn limit_unsent_bytes(stream: &TcpStream, bytes: u32) {
        socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes).ok();
    }

    /// The host's memory in bytes. It needs no `/proc/meminfo`, which a service's sandbox may hide.
    pub(crate) fn host_memory() -> Option<u64> {
        let info = rustix::system::sysinfo();
        u64::try_from(u128::from(info.totalram) * u128::from(info.mem_unit)).ok()
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    use std::io;
    use std::os::unix::net::SocketAddr;
    use std::time::Duration;

    use tokio::net::{TcpListener, TcpStream};

    pub(crate) fn abstract_socket(_: &[u8]) -> io::Result<SocketAddr> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "abstract sockets exist only on Linux"))
    }

    /// There is no `TCP_USER_TIMEOUT`, so the system's own timeouts apply.
    pub(crate) fn set_stall_timeout(_: &TcpListener, _: Duration) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn limit_unsent_bytes(_: &TcpStream, _: u32) {}

    /// Unknown, so only `memory_limit` sets a limit.
    pub(crate) fn host_memory() -> Option<u64> {
        None
    }
}
