//! The API's listeners: a Unix socket, and optionally TCP.
//!
//! Only the owner, and the group if one is configured, can ever connect to the Unix socket. The group can access
//! nothing else in the data directory. A socket that another process listens on is never removed. The socket file is
//! removed when its listener is dropped.

use std::{
    fs, io,
    net::SocketAddr,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};

use tokio::net::{TcpListener, UnixListener, UnixSocket, UnixStream};

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 1_024;

/// Mode bit that lets all users traverse a directory.
const ALL_TRAVERSE: u32 = 0o001;
/// Mode bit that lets the group traverse a directory.
const GROUP_TRAVERSE: u32 = 0o010;

const GROUP_FILE: &str = "/etc/group";

/// An error from binding an API listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process is listening on the socket.
    #[error("another process serves the API at {}; stop it, or choose another --data-dir", .0.display())]
    SocketInUse(PathBuf),
    /// The path exists and is not a socket.
    #[error("{} exists and is not a socket; move it, or choose another --api-socket", .0.display())]
    NotASocket(PathBuf),
    /// The Unix socket cannot be created.
    #[error("cannot {action} the API socket {}", path.display())]
    Socket {
        /// The operation that failed.
        action: &'static str,
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The group cannot reach the Unix socket.
    #[error("cannot give the API socket's group access to {}; choose another --api-socket or group", path.display())]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The group is not known on this host.
    #[error(
        "there is no group {0:?} in {GROUP_FILE}; set api_socket_group to an existing name or a numeric ID"
    )]
    UnknownGroup(String),
    /// The TCP port is taken.
    #[error("{0} is already in use; choose another port with --http")]
    PortInUse(SocketAddr),
    /// The TCP address cannot be bound.
    #[error("cannot listen on {address}")]
    Tcp {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}

/// A Unix socket that is removed when it is dropped.
pub(super) struct OwnSocket {
    pub(super) listener: UnixListener,
    path: PathBuf,
    /// Device and inode of the file that was created. Another process may have replaced it since.
    file: Option<(u64, u64)>,
}

impl Drop for OwnSocket {
    fn drop(&mut self) {
        if self.file.is_some() && self.file == file_at(&self.path) {
            // Failure is harmless: the next start detects the stale socket.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn file_at(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Creates the API's Unix socket, with mode 0600, or 0660 for a group.
pub(super) async fn unix(path: &Path, group: Option<&str>) -> Result<OwnSocket, ListenError> {
    let group = group.map(group_number).transpose()?;
    remove_stale(path).await?;
    let failed = |action| move |source| ListenError::Socket { action, path: path.to_owned(), source };
    let socket = UnixSocket::new_stream().map_err(failed("make"))?;
    socket.bind(path).map_err(failed("bind"))?;
    let file = file_at(path);
    // The kernel refuses connections until `listen`, so no client can connect before the mode is set.
    if let Some(group) = group {
        chown(path, None, Some(group)).map_err(failed("set the group of"))?;
    }
    let mode = if group.is_some() { 0o660 } else { 0o600 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(failed("protect"))?;
    let listener = socket.listen(BACKLOG).map_err(failed("listen at"))?;
    Ok(OwnSocket { listener, path: path.to_owned(), file })
}

/// Lets a group traverse the data directory to reach the socket. The group cannot list the directory, and its files
/// stay private to their owner.
pub(super) fn allow_group_traversal(directory: &Path, group: &str) -> Result<(), ListenError> {
    let group = group_number(group)?;
    let failed = |source| ListenError::Directory { path: directory.to_owned(), source };
    let found = fs::metadata(directory).map_err(failed)?;
    let mode = found.mode();
    if mode & ALL_TRAVERSE != 0 {
        return Ok(());
    }
    // The directory's mode has protected these files so far. Restrict their own modes before opening it.
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let found = entry.metadata().map_err(failed)?;
        if found.is_symlink() || found.mode() & 0o077 == 0 {
            continue;
        }
        let closed = fs::Permissions::from_mode(found.mode() & 0o700);
        if let Err(error) = fs::set_permissions(entry.path(), closed) {
            let path = entry.path();
            tracing::warn!(event = "file_open_to_group", path = %path.display(), %error, "the group of the API socket can open a file");
        }
    }
    // Skip the change if the group already has access: this process may not own the directory, and only the owner can
    // change it.
    if found.gid() == group && mode & GROUP_TRAVERSE != 0 {
        return Ok(());
    }
    chown(directory, None, Some(group)).map_err(failed)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(mode & 0o700 | GROUP_TRAVERSE)).map_err(failed)
}

/// Removes a socket that no process listens on.
async fn remove_stale(path: &Path) -> Result<(), ListenError> {
    let failed = |action| move |source| ListenError::Socket { action, path: path.to_owned(), source };
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed("examine")(error)),
        Ok(metadata) if !metadata.file_type().is_socket() => {
            return Err(ListenError::NotASocket(path.to_owned()));
        }
        Ok(_) => {}
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(failed("remove"))
        }
        Ok(_) => Err(ListenError::SocketInUse(path.to_owned())),
        Err(error) => Err(failed("examine")(error)),
    }
}

/// Returns an error message if the group is unknown on this host.
pub(super) fn group_fault(group: &str) -> Option<String> {
    group_number(group).err().map(|error| error.to_string())
}

/// Resolves a group ID from a number or from a name in `/etc/group`.
fn group_number(group: &str) -> Result<u32, ListenError> {
    let unknown = || ListenError::UnknownGroup(group.to_owned());
    if let Ok(number) = group.parse() {
        return Ok(number);
    }
    let groups = fs::read_to_string(GROUP_FILE).map_err(|_| unknown())?;
    number_in(&groups, group).ok_or_else(unknown)
}

/// Finds `name:password:number:members` in the text of `/etc/group`.
fn number_in(groups: &str, name: &str) -> Option<u32> {
    groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok()).flatten()
    })
}

/// Binds a TCP listener.
pub(super) async fn tcp(address: SocketAddr) -> Result<TcpListener, ListenError> {
    TcpListener::bind(address).await.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => ListenError::PortInUse(address),
        _ => ListenError::Tcp { address, source },
    })
}

/// Sets `TCP_USER_TIMEOUT` on the listener. Accepted connections inherit it.
pub(super) fn close_stalled_connections(listener: &TcpListener) {
    if let Err(error) = crate::process::platform::set_stall_timeout(listener, super::limits::STALL_TIME_MAX) {
        tracing::warn!(event = "api_accept_failed", %error, "cannot set a timeout for stalled API connections");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("metadata").mode() & 0o777
    }

    #[tokio::test]
    async fn the_socket_is_for_its_owner_or_its_group_and_goes_with_its_listener() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("api.sock");
        let own = unix(&path, None).await.expect("a socket");
        assert_eq!(mode(&path), 0o600);
        drop(own);
        assert!(!path.exists());
        let gid = rustix::process::getegid().as_raw().to_string();
        let shared = unix(&path, Some(&gid)).await.expect("a socket");
        assert_eq!(mode(&path), 0o660);
        drop(shared);
    }

    #[test]
    fn a_group_is_let_through_a_closed_directory_and_finds_its_files_closed() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("starling.toml");
        fs::write(&file, "").expect("a file");
        let set = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        let gid = rustix::process::getegid().as_raw().to_string();
        for (before, after, file_after) in
            [(0o711, 0o711, 0o644), (0o700, 0o710, 0o600), (0o710, 0o710, 0o600)]
        {
            set(&file, 0o644).expect("a mode");
            set(directory.path(), before).expect("a mode");
            allow_group_traversal(directory.path(), &gid).expect("it is ours");
            assert_eq!((mode(directory.path()), mode(&file)), (after, file_after), "{before:o}");
        }
    }

    #[tokio::test]
    async fn a_live_socket_is_kept_and_a_stale_one_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("api.sock");
        let first = unix(&path, None).await.expect("a socket");
        let second = unix(&path, None).await.err().expect("in use");
        assert!(matches!(second, ListenError::SocketInUse(_)), "{second}");
        UnixStream::connect(&path).await.expect("the first still listens");
        drop(first);

        drop(std::os::unix::net::UnixListener::bind(&path).expect("a socket that stays behind"));
        assert!(path.exists());
        let third = unix(&path, None).await.expect("the stale one is replaced");
        UnixStream::connect(&path).await.expect("the new one listens");
        drop(third);
    }

    #[tokio::test]
    async fn a_file_that_is_no_socket_is_never_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("api.sock");
        fs::write(&path, "mine").expect("a file");
        let error = unix(&path, None).await.err().expect("in the way");
        assert!(matches!(error, ListenError::NotASocket(_)), "{error}");
        assert_eq!(fs::read_to_string(&path).expect("a file"), "mine");
    }

    #[tokio::test]
    async fn a_socket_another_process_put_in_our_place_is_left_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("api.sock");
        let own = unix(&path, None).await.expect("a socket");
        // Both files exist at once, so the second cannot reuse the first one's inode.
        let other = directory.path().join("other.sock");
        let _theirs = std::os::unix::net::UnixListener::bind(&other).expect("a socket");
        fs::rename(&other, &path).expect("a rename");
        drop(own);
        assert!(path.exists());
    }

    #[tokio::test]
    async fn a_missing_directory_and_an_unknown_group_are_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("absent/api.sock");
        let error = unix(&path, None).await.err().expect("no directory");
        assert!(error.to_string().contains("absent/api.sock"), "{error}");
        let error =
            unix(&directory.path().join("api.sock"), Some("no such group")).await.err().expect("no group");
        assert!(matches!(error, ListenError::UnknownGroup(_)), "{error}");
        assert_eq!(number_in("root:x:0:\nstaff:x:50:a,b\n", "staff"), Some(50));
        assert_eq!(number_in("staff2:x:51:\nbroken\n", "staff"), None);
    }

    #[tokio::test]
    async fn a_port_in_use_is_reported() {
        let first = tcp("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
        let address = first.local_addr().expect("an address");
        let error = tcp(address).await.expect_err("in use");
        assert!(matches!(error, ListenError::PortInUse(found) if found == address), "{error}");
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn accepted_connections_have_the_stall_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        close_stalled_connections(&listener);
        let _client =
            std::net::TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let (stream, _) = listener.accept().await.expect("a client");
        let timeout = socket2::SockRef::from(&stream).tcp_user_timeout().expect("an option");
        assert_eq!(timeout, Some(crate::http::limits::STALL_TIME_MAX));
    }
}
