//! The node's API tokens, kept in `tokens.json` in the data directory.
//!
//! Only SHA-256 hashes are stored. A secret is 256 random bits, so it needs no salt or slow hash, and the time that
//! comparing hashes takes reveals nothing useful.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use starling_api::{Code, Problem, token::Token};
use starling_crdt::id::SpaceId;
use tokio::sync::watch;

use super::error::{ServiceError, refused, unauthenticated};
use crate::data_dir;

const FILE: &str = "tokens.json";
const FORMAT_VERSION: u32 = 1;

/// Maximum number of tokens, since every change rewrites the whole file. At the limit, creating a token fails.
const TOKENS_MAX: usize = 1_024;

/// Interval at which an idle watch checks its token's expiry. Polling also notices a clock step.
const EXPIRY_CHECK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// By the hash of the secret.
    tokens: BTreeMap<String, Token>,
}

/// A known token. Requests hold on to it, so that they notice when it expires or is revoked.
pub(super) struct Credential {
    pub(super) token: Token,
    pub(super) space: Option<SpaceId>,
    expires: Option<Timestamp>,
    revoked: watch::Sender<bool>,
}

impl Credential {
    fn new(token: Token) -> io::Result<Arc<Self>> {
        let space =
            token.space.as_deref().map(str::parse::<SpaceId>).transpose().map_err(io::Error::other)?;
        let expires =
            token.expires.as_deref().map(str::parse::<Timestamp>).transpose().map_err(io::Error::other)?;
        Ok(Arc::new(Self { token, space, expires, revoked: watch::Sender::new(false) }))
    }

    pub(super) fn check(&self) -> Result<(), ServiceError> {
        let name = &self.token.name;
        if *self.revoked.borrow() {
            return Err(unauthenticated(&format!("token {name:?} was revoked")));
        }
        match self.expires {
            Some(time) if time <= Timestamp::now() => {
                Err(unauthenticated(&format!("token {name:?} expired at {time}")))
            }
            _ => Ok(()),
        }
    }

    /// Completes when the token is no longer valid.
    pub(super) async fn lapsed(&self) {
        let mut revoked = self.revoked.subscribe();
        while self.check().is_ok() {
            tokio::time::timeout(EXPIRY_CHECK_PERIOD, revoked.changed()).await.ok();
        }
    }
}

type Credentials = BTreeMap<String, Arc<Credential>>;

pub(crate) struct TokenStore {
    directory: PathBuf,
    /// The tokens, or the error from loading them. An unreadable file fails every operation, and is never overwritten.
    current: Mutex<Result<Arc<Credentials>, ServiceError>>,
    /// Serializes changes, so that authentication never waits for the disk.
    writing: Mutex<()>,
}

impl TokenStore {
    pub(crate) fn open(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let current = load(&path).map(Arc::new).map_err(|error| {
            let advice = "restore it, or delete it to revoke all tokens, then restart";
            refused(Code::StoreFailed, format!("cannot read {}: {error}; {advice}", path.display()))
        });
        Self { directory: directory.to_owned(), current: Mutex::new(current), writing: Mutex::default() }
    }

    fn current(&self) -> Result<Arc<Credentials>, ServiceError> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn list(&self) -> Result<Vec<Token>, ServiceError> {
        let mut tokens: Vec<_> = self.current()?.values().map(|known| known.token.clone()).collect();
        tokens.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(tokens)
    }

    pub(super) fn find(&self, secret: &str) -> Result<Arc<Credential>, ServiceError> {
        let found = self.current()?.get(&hash(secret)).cloned();
        let found =
            found.ok_or_else(|| unauthenticated("the token is unknown to this node, or was revoked"))?;
        found.check()?;
        Ok(found)
    }

    /// Blocks until the token is durable.
    pub(super) fn insert(&self, token: Token, secret: &str) -> Result<(), ServiceError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Arc::unwrap_or_clone(self.current()?);
        if all.values().any(|known| known.token.name == token.name) {
            let problem =
                Problem::new(Code::PreconditionFailed, format!("token {:?} already exists", token.name));
            return Err(problem.with_hint("choose another name, or revoke it first").into());
        }
        if all.len() >= TOKENS_MAX {
            let problem = Problem::new(Code::LimitReached, format!("this node has {TOKENS_MAX} tokens"));
            return Err(problem.with_hint("revoke unused and expired tokens").into());
        }
        all.insert(hash(secret), Credential::new(token).map_err(|error| unsaved(&error))?);
        Ok(self.save(all).map_err(|error| unsaved(&error))?)
    }

    /// Blocks until the removal is durable. The token stops working even if the disk is full.
    pub(super) fn revoke(&self, name: &str) -> Result<Token, ServiceError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Arc::unwrap_or_clone(self.current()?);
        // The error omits the name, because it is logged and the name may be a secret pasted by mistake.
        let found = all.values().find(|known| known.token.name == name).cloned().ok_or_else(|| {
            Problem::new(Code::WithoutEffect, "no token has this name")
                .with_hint("`starling token list` shows the names")
        })?;
        found.revoked.send_replace(true);
        all.retain(|_, known| known.token.name != name);
        let hint = "the token is disabled only until the next restart; fix the disk and revoke it again";
        self.save(all).map_err(|error| unsaved(&error).with_hint(hint))?;
        Ok(found.token.clone())
    }

    fn save(&self, all: Credentials) -> io::Result<()> {
        let tokens = all.iter().map(|(hash, known)| (hash.clone(), known.token.clone())).collect();
        let bytes = serde_json::to_vec_pretty(&Stored { version: FORMAT_VERSION, tokens })?;
        data_dir::replace_file(&self.directory, FILE, &bytes)?;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Ok(Arc::new(all));
        Ok(())
    }
}

fn load(path: &Path) -> io::Result<Credentials> {
    let stored: Stored = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Credentials::new()),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    if stored.version != FORMAT_VERSION {
        return Err(io::Error::other(format!("format version {} needs a newer release", stored.version)));
    }
    stored.tokens.into_iter().map(|(hash, token)| Ok((hash, Credential::new(token)?))).collect()
}

fn hash(secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(secret))
}

fn unsaved(error: &io::Error) -> Problem {
    let code = if error.kind() == io::ErrorKind::StorageFull { Code::StorageFull } else { Code::StoreFailed };
    Problem::new(code, format!("cannot write {FILE}: {error}"))
}

#[cfg(test)]
mod tests {
    use starling_api::space::Role;

    use super::*;

    /// Format version 1, with the secret `abc`.
    const VERSION_1: &str = r#"{"version": 1, "tokens": {"ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0": {
        "name": "till", "role": "writer", "prefix": "tmp/", "expires": "9000-01-01T00:00:00.000Z",
        "space": "0101010101010101010101010101010101010101010101010101010101010101"}}}"#;

    fn open(text: &str) -> (tempfile::TempDir, TokenStore) {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(FILE), text).expect("a file");
        let store = TokenStore::open(directory.path());
        (directory, store)
    }

    #[test]
    fn format_version_1_opens() {
        let found = open(VERSION_1).1.find("abc").expect("a token");
        assert_eq!((found.token.role, found.token.prefix.as_deref()), (Role::Writer, Some("tmp/")));
        assert_eq!((found.space, found.expires.is_some()), (Some(SpaceId([1; 32])), true));
    }

    #[test]
    fn a_damaged_file_admits_nobody_and_is_kept() {
        for text in [&VERSION_1[1..], &VERSION_1.replace("9000", "x"), &VERSION_1.replace(": 1", ": 2")] {
            let (directory, store) = open(text);
            assert!(store.find("abc").is_err());
            assert!(store.insert(Token::new("new".to_owned(), Role::Reader), "new").is_err());
            assert_eq!(fs::read_to_string(directory.path().join(FILE)).expect("a file"), text);
        }
    }

    #[test]
    fn a_revocation_that_cannot_be_saved_takes_effect_and_can_be_repeated() {
        let (directory, store) = open(VERSION_1);
        let obstacle = directory.path().join("tokens.json.new");
        fs::create_dir(&obstacle).expect("a directory");
        assert!(store.revoke("till").is_err() && store.find("abc").is_err());
        fs::remove_dir(obstacle).expect("removed");
        store.revoke("till").expect("saved");
        assert_eq!(TokenStore::open(directory.path()).list(), Ok(Vec::new()));
    }
}
