//! The node's API tokens, kept in `tokens.json` in the data directory.
//!
//! Only SHA-256 hashes are stored. A secret is 256 random bits, so it needs no salt or slow hash, and the time that
//! comparing hashes takes reveals nothing useful.
//!
//! A change replaces the file. If that fails, as on a full disk, a revocation overwrites one byte of the token's hash
//! in place. That is atomic, needs no new block on most file systems, and disables the token in every release.

pub(crate) mod declared;

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use starling_api::{Code, Problem, status::Warning, token::Token};
use starling_crdt::base::backoff::Backoff;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::REQUEST_ID_BYTES_MAX;
use starling_crdt::base::locks::lock;
use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use self::declared::DeclaredTokens;
use super::{
    backend::allowance::Allowances,
    error::{ServiceError, refused, unauthenticated},
};
use crate::process::shutdown::Shutdown;
use crate::storage::data_dir;

const FILE: &str = "tokens.json";
const FORMAT_VERSION: u32 = 1;

/// Maximum number of tokens, since every change rewrites the whole file. At the limit, creating a token fails.
const TOKENS_MAX: usize = 1_024;

/// Interval at which an open request checks its token's expiry. Polling also notices a clock step.
const EXPIRY_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Interval at which the file of declared tokens is read.
const RELOAD_PERIOD: Duration = Duration::from_secs(2);

/// Replaces the first character of a revoked token's hash. No hash contains it.
const REVOKED_MARK: &str = "!";

/// First delay before a revocation that could not be stored is retried. It doubles up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// By the hash of the secret.
    tokens: BTreeMap<String, Token>,
}

/// A known token. Requests hold on to it, so that they notice when it expires or is revoked.
pub(super) struct Credential {
    /// The hash of the secret. Unlike the name, it is never reused.
    pub(super) hash: Arc<str>,
    pub(super) token: Token,
    pub(super) allowances: Allowances,
    pub(super) space: Option<SpaceId>,
    expires: Option<Timestamp>,
    revoked: watch::Sender<bool>,
}

impl Credential {
    pub(super) fn new(hash: String, mut token: Token) -> io::Result<Arc<Self>> {
        // See `stored_form`.
        token.space.take_if(|_| token.spaces.is_some());
        let space =
            token.space.as_deref().map(str::parse::<SpaceId>).transpose().map_err(io::Error::other)?;
        let expires =
            token.expires.as_deref().map(str::parse::<Timestamp>).transpose().map_err(io::Error::other)?;
        let allowances = Allowances::one_token(&token.name);
        let revoked = watch::Sender::new(false);
        Ok(Arc::new(Self { hash: hash.into(), token, allowances, space, expires, revoked }))
    }

    /// Disables the token in memory. Returns true if it was not yet revoked.
    pub(super) fn revoke(&self) -> bool {
        !self.revoked.send_replace(true)
    }

    fn is_revoked(&self) -> bool {
        *self.revoked.borrow()
    }

    /// The stored form of an idempotency key of this token. It starts with a NUL, which no HTTP header can hold, so it
    /// differs from every local caller's key. It depends on the token's name, so a retry stays safe when the token is
    /// replaced under that name.
    pub(super) fn stored_request_id(&self, given: &str) -> String {
        if !(1..=REQUEST_ID_BYTES_MAX).contains(&given.len()) {
            // The replica refuses it.
            return given.to_owned();
        }
        format!("\0{}", hash(&format!("{}\0{given}", self.token.name)))
    }

    pub(super) fn check(&self) -> Result<(), ServiceError> {
        let name = &self.token.name;
        if self.is_revoked() {
            return Err(unauthenticated(&format!("token {name:?} was revoked")));
        }
        match self.expires {
            Some(time) if time <= Timestamp::now() => {
                Err(unauthenticated(&format!("token {name:?} expired at {time}")))
            }
            _ => Ok(()),
        }
    }

    /// Completes when the token is no longer valid, with the reason.
    pub(super) async fn lapsed(&self) -> ServiceError {
        let mut revoked = self.revoked.subscribe();
        loop {
            if let Err(error) = self.check() {
                return error;
            }
            timeout(EXPIRY_CHECK_PERIOD, revoked.changed()).await.ok();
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
    declared: Option<DeclaredTokens>,
}

impl TokenStore {
    pub(crate) fn open(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let current = load(&path).map(Arc::new).map_err(|error| {
            let advice = "restore it, or delete it to revoke all tokens, then restart";
            refused(Code::StoreFailed, format!("cannot read {}: {error}; {advice}", path.display()))
        });
        Self {
            directory: directory.to_owned(),
            current: Mutex::new(current),
            writing: Mutex::default(),
            declared: None,
        }
    }

    /// Also accepts the tokens that a file declares. It reads that now, and then periodically until the node stops.
    pub(super) fn with_declared(self, path: Option<PathBuf>, mut stopping: Shutdown) -> Arc<Self> {
        let Some(path) = path else { return Arc::new(self) };
        let store = Arc::new(Self { declared: Some(DeclaredTokens::new(path)), ..self });
        store.reload_declared(&stopping);
        let followed = Arc::downgrade(&store);
        tokio::spawn(async move {
            while timeout(RELOAD_PERIOD, stopping.requested()).await.is_err()
                && let Some(store) = followed.upgrade()
            {
                let stopping = stopping.clone();
                spawn_blocking(move || store.reload_declared(&stopping)).await.ok();
            }
        });
        store
    }

    /// Also deletes the node's own copy of each declared token, which would outlive a revocation in the file.
    fn reload_declared(self: &Arc<Self>, stopping: &Shutdown) {
        let Some(file) = &self.declared else { return };
        file.reload();
        if Self::is_own_file(&self.directory, &file.path) {
            return;
        }
        let declared = file.tokens();
        for (hash, own) in self.current().unwrap_or_default().iter() {
            if declared.contains_key(hash) && !own.is_revoked() {
                // A failure is logged and retried.
                self.remove(own, stopping.clone()).ok();
            }
        }
    }

    /// Returns true if `path` leads to the file in which the node of `directory` keeps its own tokens.
    pub(crate) fn is_own_file(directory: &Path, path: &Path) -> bool {
        let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        resolved(path) == resolved(&directory.join(FILE))
    }

    fn declared(&self) -> Arc<Credentials> {
        self.declared.as_ref().map(DeclaredTokens::tokens).unwrap_or_default()
    }

    pub(super) fn warnings(&self) -> Vec<Warning> {
        self.declared.iter().filter_map(DeclaredTokens::warning).collect()
    }

    /// Fails if a declared token has this name or hash, because only its file can revoke it.
    fn refuse_declared(&self, name: &str, hash: Option<&str>) -> Result<(), ServiceError> {
        let Some(declared) = &self.declared else { return Ok(()) };
        let all = declared.tokens();
        let Some(found) = all.values().find(|known| known.token.name == name || Some(&*known.hash) == hash)
        else {
            return Ok(());
        };
        let detail = format!(
            "token {:?} is declared in {}, and stays valid",
            found.token.name,
            declared.path.display()
        );
        Err(Problem::new(Code::PreconditionFailed, detail)
            .with_hint("remove it with `starling token revoke NAME --file FILE`, and deploy that file")
            .into())
    }

    fn current(&self) -> Result<Arc<Credentials>, ServiceError> {
        lock(&self.current).clone()
    }

    pub(crate) fn list(&self) -> Result<Vec<Token>, ServiceError> {
        Ok(sorted(self.current()?.values().chain(self.declared().values())))
    }

    pub(super) fn find(&self, secret: &str) -> Result<Arc<Credential>, ServiceError> {
        let hash = hash(secret);
        let found = self.declared().get(&hash).or(self.current()?.get(&hash)).cloned();
        let found =
            found.ok_or_else(|| unauthenticated("the token is unknown to this node, or was revoked"))?;
        found.check()?;
        Ok(found)
    }

    /// Blocks until the token is durable.
    pub(super) fn insert(&self, token: Token, secret: &str) -> Result<(), ServiceError> {
        let _writing = lock(&self.writing);
        let mut all = Arc::unwrap_or_clone(self.current()?);
        self.refuse_declared(&token.name, Some(&hash(secret)))?;
        check_new(&all, &token, secret)?;
        all.insert(hash(secret), Credential::new(hash(secret), token).map_err(|error| unsaved(&error))?);
        Ok(self.save(all).map_err(|error| unsaved(&error))?)
    }

    /// Revokes one of the node's own tokens, as [`Self::remove`] does.
    pub(super) fn revoke(self: &Arc<Self>, name: &str, stopping: Shutdown) -> Result<Token, ServiceError> {
        let all = self.current()?;
        let found = all.values().find(|known| known.token.name == name);
        if found.is_none_or(|found| self.declared().contains_key(&*found.hash)) {
            self.refuse_declared(name, found.map(|found| &*found.hash))?;
        }
        // The error omits the name, because it is logged and the name may be a secret pasted by mistake.
        let found = found.ok_or_else(|| {
            Problem::new(Code::WithoutEffect, "no token has this name")
                .with_hint("`starling token list` shows the names")
        })?;
        self.remove(found, stopping).map_err(|error| {
            let hint = "the token is disabled, but a restart would enable it again; free disk space or fix the \
                        disk, and the node stores the revocation and drops the token from `starling token list`";
            unsaved(&error).with_hint(hint)
        })?;
        Ok(found.token.clone())
    }

    /// Disables a token, and blocks until that is durable. If it cannot be stored, a task retries until `stopping`.
    fn remove(self: &Arc<Self>, own: &Arc<Credential>, stopping: Shutdown) -> io::Result<()> {
        let is_first_attempt = own.revoke();
        self.store_revocation(own).inspect_err(|error| {
            if is_first_attempt {
                tracing::error!(event = "token_revocation_unsaved", name = own.token.name, %error, "cannot store the revocation of an API token; retrying");
                tokio::spawn(self.clone().retry_revocation(own.clone(), stopping));
            }
        })
    }

    /// Retries with backoff until the revocation is stored, and once more when the node stops.
    async fn retry_revocation(self: Arc<Self>, revoked: Arc<Credential>, mut stopping: Shutdown) {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let is_last = timeout(delay, stopping.requested()).await.is_ok();
            let store = self.clone();
            let revoked = revoked.clone();
            let stored = spawn_blocking(move || store.store_revocation(&revoked)).await;
            if is_last || matches!(stored, Ok(Ok(()))) {
                return;
            }
            delay = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX).after(delay);
        }
    }

    /// Removes a revoked token from the file, and then from the list. Does nothing if it is already gone.
    fn store_revocation(&self, revoked: &Credential) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let mut all = Arc::unwrap_or_clone(self.current().map_err(io::Error::other)?);
        if all.remove(&*revoked.hash).is_none() {
            return Ok(());
        }
        if let Err(error) = self.save(all.clone()) {
            mark_revoked(&self.directory.join(FILE), &revoked.hash).map_err(|_| error)?;
            self.publish(all);
        }
        tracing::info!(event = "token_revoked", name = revoked.token.name, "API token revoked");
        Ok(())
    }

    fn save(&self, all: Credentials) -> io::Result<()> {
        let bytes = encode(&all)?;
        data_dir::replace_file(&self.directory, FILE, |file| io::Write::write_all(file, &bytes))?;
        self.publish(all);
        Ok(())
    }

    fn publish(&self, all: Credentials) {
        *lock(&self.current) = Ok(Arc::new(all));
    }
}

fn check_new(all: &Credentials, token: &Token, secret: &str) -> Result<(), ServiceError> {
    if all.values().any(|known| known.token.name == token.name) {
        let problem =
            Problem::new(Code::PreconditionFailed, format!("token {:?} already exists", token.name));
        return Err(problem.with_hint("choose another name, or revoke it first").into());
    }
    if let Some(known) = all.get(&hash(secret)) {
        let problem = Problem::new(
            Code::PreconditionFailed,
            format!("token {:?} already has this secret", known.token.name),
        );
        return Err(problem
            .with_hint("use another secret, or revoke that token if it is no longer needed")
            .into());
    }
    if all.len() >= TOKENS_MAX {
        let problem = Problem::new(Code::LimitReached, format!("there are already {TOKENS_MAX} tokens"));
        return Err(problem.with_hint("revoke unused and expired tokens").into());
    }
    Ok(())
}

fn sorted<'a>(all: impl Iterator<Item = &'a Arc<Credential>>) -> Vec<Token> {
    let mut tokens = Vec::from_iter(all.map(|known| known.token.clone()));
    tokens.sort_by(|a, b| a.name.cmp(&b.name));
    tokens
}

/// Gives a token with a pattern the ID of no space. A release without patterns would otherwise accept it for all.
fn stored_form(mut token: Token) -> Token {
    if token.spaces.is_some() {
        token.space = Some(SpaceId([0; 32]).to_string());
    }
    token
}

/// Overwrites the first character of a hash in the file.
fn mark_revoked(path: &Path, hash: &str) -> io::Result<()> {
    let quote = fs::read_to_string(path)?.find(&format!("\"{hash}\"")).ok_or(io::ErrorKind::NotFound)?;
    let file = fs::File::options().write(true).open(path)?;
    file.write_all_at(REVOKED_MARK.as_bytes(), quote as u64 + 1)?;
    file.sync_data()
}

fn load(path: &Path) -> io::Result<Credentials> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Credentials::new()),
        bytes => decode(&bytes?),
    }
}

fn encode(all: &Credentials) -> io::Result<Vec<u8>> {
    let valid = all.iter().filter(|(_, known)| !known.is_revoked());
    let tokens = valid.map(|(hash, known)| (hash.clone(), stored_form(known.token.clone()))).collect();
    Ok(serde_json::to_vec_pretty(&Stored { version: FORMAT_VERSION, tokens })?)
}

fn decode(bytes: &[u8]) -> io::Result<Credentials> {
    let stored: Stored = serde_json::from_slice(bytes)?;
    if stored.version != FORMAT_VERSION {
        return Err(io::Error::other(format!("format version {} needs a newer release", stored.version)));
    }
    let valid = stored.tokens.into_iter().filter(|(hash, _)| !hash.starts_with(REVOKED_MARK));
    valid.map(|(hash, token)| Ok((hash.clone(), Credential::new(hash, token)?))).collect()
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

    fn open(text: &str) -> (tempfile::TempDir, Arc<TokenStore>) {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(FILE), text).expect("a file");
        let store = TokenStore::open(directory.path());
        (directory, Arc::new(store))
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
    fn a_revocation_is_stored_in_place_if_no_new_file_can_be_written() {
        let (directory, store) = open(VERSION_1);
        let (_trigger, stopping) = crate::process::shutdown::channel();
        fs::create_dir(directory.path().join("tokens.json.new")).expect("an obstacle");
        store.revoke("till", stopping).expect("stored");
        for store in [&*store, &TokenStore::open(directory.path())] {
            assert!(store.find("abc").is_err());
            assert_eq!(store.list(), Ok(Vec::new()));
        }
        // Earlier releases read the same format, and find no token with the secret's hash.
        let text = fs::read_to_string(directory.path().join(FILE)).expect("a file");
        assert_eq!(text, VERSION_1.replace("ungWv", "!ngWv"));
    }

    #[tokio::test]
    async fn a_revocation_that_cannot_be_stored_takes_effect_and_is_retried() {
        let (directory, store) = open(VERSION_1);
        let (_trigger, stopping) = crate::process::shutdown::channel();
        let elsewhere = tempfile::tempdir().expect("a directory");
        let away = elsewhere.path().join("away");
        fs::rename(directory.path(), &away).expect("moved");
        assert!(store.revoke("till", stopping).is_err() && store.find("abc").is_err());
        fs::rename(&away, directory.path()).expect("moved back");
        let stored = async {
            while store.list() != Ok(Vec::new()) {
                tokio::time::sleep(RETRY_DELAY_MIN).await;
            }
        };
        timeout(Duration::from_secs(20), stored).await.expect("in time");
        assert_eq!(TokenStore::open(directory.path()).list(), Ok(Vec::new()));
    }

    #[test]
    fn creating_a_token_does_not_store_a_revoked_one_again() {
        let (directory, store) = open(VERSION_1);
        store.find("abc").expect("a token").revoke();
        store.insert(Token::new("new".to_owned(), Role::Reader), "new").expect("stored");
        assert!(TokenStore::open(directory.path()).find("abc").is_err());
    }
}
