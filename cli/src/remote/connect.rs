//! Finds the node to connect to and selects the space.
//!
//! Without `--node`, the API socket is tried in the user's data directory and where its `api_socket` says, then in
//! `/run/starling` and `/var/lib/starling`. The last two are skipped if a data directory is given.
//! If no node is found, the failure lists each socket and its error.

use std::ffi::OsString;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use starling_api::address::{SOCKET_FILE, default_addresses};
use starling_api::changes::AnnotationQuery;
use starling_api::internal::secrets::shown_path;
use starling_api::space::JoinState;
use starling_api::{Client, ExitCode as Exit, NodeAddress};

use crate::remote::backoff::past_proxy;
use crate::stopped::settings::api_socket;
use crate::stopped::{data_directory, space_option};
use crate::terminal::args::{Global, MessageArg};
use crate::terminal::failure::Failure;
use crate::terminal::output::note;
use crate::terminal::run::Run;

/// The hint for a user without permission to open the node's socket.
pub(crate) const SOCKET_ACCESS_HINT: &str = "use sudo, or join the group set in the node's api_socket_group";

/// Most spaces that an error lists.
const CANDIDATES_MAX: usize = 8;

/// A client for one node, and the space given on the command line.
pub(crate) struct Session {
    /// The API client.
    pub(crate) client: Client,
    /// The node's address.
    pub(crate) address: NodeAddress,
    space: Option<String>,
}

impl Session {
    /// Finds the node.
    pub(crate) fn open(global: &Global) -> Result<Self, Failure> {
        let client = match &global.node {
            Some(text) => named_node(global, text)?,
            None => Client::new(NodeAddress::Unix(find_socket(&candidates(global)?)?)),
        };
        let client = with_token(client, global)?;
        let client = if global.allow_stale { client.allow_stale() } else { client };
        Ok(Self { address: client.address().clone(), client, space: global.space.clone() })
    }

    /// Finds the node, for writes that carry a message.
    pub(crate) fn open_to_write(global: &Global, message: &MessageArg) -> Result<Self, Failure> {
        let session = Self::open(global)?;
        let mut annotation = AnnotationQuery::default();
        annotation.message.clone_from(&message.message);
        Ok(Self { client: session.client.with_annotation(annotation), ..session })
    }

    /// Like [`Self::space`], for a long-running command: waits while a proxy cannot reach the node.
    pub(crate) async fn await_space(&self, command: &str, run: Run) -> Result<String, Failure> {
        if self.space.is_none() && matches!(self.address, NodeAddress::Http { .. }) {
            past_proxy(command, run.retry_timeout(), async || self.client.spaces().await).await?;
        }
        self.space().await
    }

    /// Returns the space given by `--space`, or the node's only space.
    pub(crate) async fn space(&self) -> Result<String, Failure> {
        if let Some(space) = &self.space {
            return Ok(space.clone());
        }
        let mut spaces = self.client.spaces().await?.items;
        match spaces.len() {
            1 => {
                if spaces[0].state == JoinState::Joining && spaces[0].documents > 0 && !spaces[0].is_revoked()
                {
                    note("not joined yet: this node's key is not a member; `starling status` says why");
                }
                Ok(spaces.remove(0).id)
            }
            0 => Err(Failure::new(Exit::NotFound, "unknown-space", "this node is not in any space")
                .next("run `starling space create NAME` or `starling join TICKET`")),
            _ => {
                let mut names: Vec<_> = spaces
                    .iter()
                    .take(CANDIDATES_MAX)
                    .map(|space| format!("{} ({:.8})", space.name, space.id))
                    .collect();
                names.extend(
                    (spaces.len() > CANDIDATES_MAX)
                        .then(|| format!("and {} more", spaces.len() - CANDIDATES_MAX)),
                );
                Err(Failure::new(Exit::Usage, "ambiguous-space", "this node is in several spaces")
                    .because(format!("candidates: {}", names.join(", ")))
                    .next(format!(
                        "select one with {}",
                        space_option(spaces.iter().map(|space| &space.name))
                    )))
            }
        }
    }
}

/// A client for `--node`.
fn named_node(global: &Global, text: &str) -> Result<Client, Failure> {
    if text.starts_with("https://") {
        return Ok(Client::https(text, global.ca_cert.as_deref())?);
    }
    Client::from_url(text).map_err(|error| {
        Failure::usage("invalid node address")
            .caused_by(&error)
            .next("use `--node unix:/path/to/api.sock` or `--node http://127.0.0.1:4711`")
    })
}

/// An empty file is sent as an invalid token, because a request without one may get full access.
fn with_token(client: Client, global: &Global) -> Result<Client, Failure> {
    if let Some(path) = &global.token_file {
        return Ok(client.with_token(&read_token(path)?)?.renewing_token_from(path));
    }
    match std::env::var_os("STARLING_TOKEN").filter(|token| !token.is_empty()) {
        Some(token) => Ok(client.with_token(&token.to_string_lossy())?),
        None => Ok(client),
    }
}

pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    starling_api::text::read_file(path, starling_api::text::TOKEN_BYTES_MAX).map_err(|error| {
        Failure::usage(format!("cannot read the token file {}", shown_path(path))).caused_by(&error)
    })
}

/// The variables that a child process needs to reach the same remote node.
pub(crate) fn remote_environment(global: &Global) -> Vec<(&'static str, OsString)> {
    let path = |path: &Option<PathBuf>| Some(std::path::absolute(path.as_ref()?).ok()?.into_os_string());
    let variables = [
        ("STARLING_NODE", global.node.as_ref().map(OsString::from)),
        ("STARLING_TOKEN_FILE", path(&global.token_file)),
        ("STARLING_CA_CERT", path(&global.ca_cert)),
    ];
    variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn candidates(global: &Global) -> Result<Vec<PathBuf>, Failure> {
    let directory = data_directory(global)?;
    // A socket in the directory certainly belongs to its node, whatever this environment says.
    let mut sockets = vec![directory.join(SOCKET_FILE)];
    sockets.extend(api_socket(global, &directory));
    if global.data_dir.is_some() {
        return Ok(sockets);
    }
    let path = |address| match address {
        NodeAddress::Unix(path) => Some(path),
        NodeAddress::Http { .. } => None,
    };
    let others = Vec::from_iter(
        default_addresses(None).into_iter().filter_map(path).filter(|it| !sockets.contains(it)),
    );
    Ok([sockets, others].concat())
}

/// Returns the first socket that accepts a connection.
fn find_socket(sockets: &[PathBuf]) -> Result<PathBuf, Failure> {
    let mut refusals = Vec::new();
    for socket in sockets {
        match UnixStream::connect(socket) {
            Ok(_) => return Ok(socket.clone()),
            Err(error) => refusals.push((socket.as_path(), error)),
        }
    }
    Err(none_found(&refusals))
}

/// Builds the failure for when no socket accepted a connection.
fn none_found(refusals: &[(&Path, io::Error)]) -> Failure {
    // A node may be running behind a socket that this user cannot access.
    let denied = refusals.iter().any(|(_, error)| error.kind() == io::ErrorKind::PermissionDenied);
    let failure = if denied {
        let own = "or start your own node with `starling up`, or select one with --data-dir";
        Failure::new(Exit::NotAllowed, "not-allowed", "no permission to connect to this host's node")
            .next(format!("{SOCKET_ACCESS_HINT}; {own}"))
    } else {
        Failure::new(Exit::Unreachable, "unreachable", "no running node found").next(
            match crate::remote::lab_directory::is_running() {
                true => "a lab is running; reach its nodes as in `starling lab on all status`",
                false => "start a node with `starling up`, or select one with --node or --data-dir",
            },
        )
    };
    refusals.iter().fold(failure, |failure, (socket, error)| failure.because(refusal(socket, error)))
}

fn refusal(socket: &Path, error: &io::Error) -> String {
    let reason = match error.kind() {
        io::ErrorKind::NotFound => "no such socket".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    };
    format!("unix:{}: {reason}", socket.display())
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::os::unix::net::UnixListener;
    use std::path::{Path, PathBuf};

    use super::{candidates, find_socket, none_found};
    use crate::terminal::args::Global;
    use crate::terminal::output::Format;
    use starling_api::ExitCode as Exit;

    fn global(data_dir: Option<&str>) -> Global {
        Global {
            node: None,
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: data_dir.map(PathBuf::from),
            allow_stale: false,
            given: Default::default(),
        }
    }

    #[test]
    fn an_explicit_directory_is_the_only_place_tried() {
        assert_eq!(candidates(&global(Some("/x"))).unwrap(), [PathBuf::from("/x/api.sock")]);
    }

    #[test]
    fn the_services_are_tried_last() {
        let sockets = candidates(&global(None)).unwrap();
        for service in ["/run/starling/api.sock", "/var/lib/starling/api.sock"] {
            assert!(sockets.contains(&PathBuf::from(service)), "{sockets:?}");
        }
    }

    #[test]
    fn a_socket_that_is_closed_to_this_user_is_no_absent_node() {
        let denied = (Path::new("/b/api.sock"), io::Error::from(io::ErrorKind::PermissionDenied));
        let absent = (Path::new("/a/api.sock"), io::Error::from(io::ErrorKind::NotFound));
        let failure = none_found(&[absent, denied]);
        assert_eq!(failure.exit(), Exit::NotAllowed);
        assert!(failure.summary().contains("unix:/b/api.sock: permission denied"), "{}", failure.summary());
    }

    #[test]
    fn a_dead_socket_is_passed_over_and_every_place_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let absent = directory.path().join("absent");
        let dead = directory.path().join("dead");
        let alive = directory.path().join("alive");
        drop(UnixListener::bind(&dead).unwrap());
        let failure = find_socket(&[absent.clone(), dead.clone()]).unwrap_err();
        assert_eq!(failure.exit(), Exit::Unreachable);
        let mut text = Vec::new();
        failure.write(&mut text, Format::Table, crate::terminal::output::Stderr::PIPE).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(&format!("unix:{}: no such socket", absent.display())), "{text}");
        assert!(text.contains(&format!("unix:{}: connection refused", dead.display())), "{text}");
        let _listener = UnixListener::bind(&alive).unwrap();
        assert_eq!(find_socket(&[absent, dead, alive.clone()]).unwrap(), alive);
    }
}
