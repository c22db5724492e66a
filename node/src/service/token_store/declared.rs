//! Declared tokens: a file in the format of `tokens.json` that nodes only read, so that a deployment can give all its
//! nodes the same tokens. The CLI edits it without a node.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use starling_api::internal::secrets::shown_path;
use starling_api::warning::{BAD_TOKEN_FILE, NO_TOKEN_FILE};
use starling_api::{Code, Problem, status::Warning, text, token::Token};
use starling_crdt::base::locks::lock;

use super::{Credential, Credentials, TOKENS_MAX, check_new, decode, encode, hash, sorted};
use crate::process::pipe;
use crate::service::{ServiceError, refused};
use crate::storage::data_dir;

const FILE_BYTES_MAX: u64 = 4 << 20;
/// A new file holds only hashes, and a container's user must be able to read it.
const NEW_FILE_MODE: u32 = 0o644;
/// A misspelt field would silently lift a limit, so no others are accepted.
const FIELDS: [&str; 6] = ["name", "role", "space", "spaces", "prefix", "expires"];

/// A node's copy of the file.
pub(super) struct DeclaredTokens {
    pub(super) path: PathBuf,
    /// The tokens of the last good file.
    tokens: Mutex<Arc<Credentials>>,
    fault: Mutex<Option<Warning>>,
}

impl DeclaredTokens {
    /// It has no token until the first [`Self::reload`].
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, tokens: Mutex::default(), fault: Mutex::default() }
    }

    pub(super) fn tokens(&self) -> Arc<Credentials> {
        lock(&self.tokens).clone()
    }

    pub(super) fn warning(&self) -> Option<Warning> {
        lock(&self.fault).clone()
    }

    /// An unchanged token keeps its requests. Those of a changed or removed one end.
    pub(super) fn reload(&self) {
        let found = read(&self.path);
        *lock(&self.fault) = match &found {
            Err(why) => Some(BAD_TOKEN_FILE.warn(why)),
            Ok(_) if self.path.exists() => None,
            Ok(_) => {
                Some(NO_TOKEN_FILE.warn(format!("the token file {} does not exist", shown_path(&self.path))))
            }
        };
        let Ok(mut found) = found else { return };
        let mut tokens = lock(&self.tokens);
        for (hash, old) in tokens.iter() {
            match found.get_mut(hash).filter(|new| new.token == old.token) {
                Some(same) => *same = old.clone(),
                None => {
                    old.revoke();
                    tracing::info!(
                        event = "token_revoked",
                        name = old.token.name,
                        "declared API token removed or changed"
                    );
                }
            }
        }
        *tokens = Arc::new(found);
    }
}

/// A missing or empty file declares no token. The error quotes only names: the file may be a secret given by mistake.
fn read(path: &Path) -> Result<Credentials, String> {
    let unusable =
        |why: &dyn std::fmt::Display| format!("cannot use the token file {}: {why}", shown_path(path));
    let text = match text::read_file(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| unusable(&error))?,
    };
    pipe::check(path, text.as_bytes()).map_err(|error| unusable(&error))?;
    if text.trim().is_empty() {
        return Ok(Credentials::new());
    }
    let json: Value =
        serde_json::from_str(&text).map_err(|error| unusable(&format!("it is not JSON: {error}")))?;
    let tokens = json["tokens"].as_object().ok_or_else(|| unusable(&"it has no map of tokens"))?;
    let invalid = |token: &Value, why: String| {
        unusable(&format!("token {:?} {why}", token["name"].as_str().unwrap_or_default()))
    };
    for token in tokens.values() {
        if let Some((field, _)) =
            token.as_object().into_iter().flatten().find(|(field, _)| !FIELDS.contains(&field.as_str()))
        {
            return Err(invalid(
                token,
                format!("has the field {field:?}, which is none of {}", FIELDS.join(", ")),
            ));
        }
    }
    if tokens.len() > TOKENS_MAX {
        return Err(unusable(&format!("it has over {TOKENS_MAX} tokens")));
    }
    decode(text.as_bytes()).map_err(|_| {
        let fault = tokens
            .values()
            .find_map(|token| Some(invalid(token, format!("has no valid {:?}", invalid_field(token)?))));
        fault.unwrap_or_else(|| {
            unusable(&"a field is repeated, or its version is missing or needs a newer release")
        })
    })
}

/// Tries each field in a token that is otherwise valid.
fn invalid_field(token: &Value) -> Option<&'static str> {
    FIELDS.into_iter().find(|field| {
        let mut probe = json!({ "name": "", "role": "reader" });
        probe[field] = token[field].clone();
        !serde_json::from_value(probe).is_ok_and(|probe| Credential::new(String::new(), probe).is_ok())
    })
}

/// A token file, for commands that need no node.
pub struct TokenFile<'a>(pub &'a Path);

impl TokenFile<'_> {
    /// Lists the tokens by name.
    pub fn list(&self) -> Result<Vec<Token>, ServiceError> {
        Ok(sorted(self.read()?.values()))
    }

    pub(in crate::service) fn insert(&self, token: Token, secret: &str) -> Result<(), ServiceError> {
        self.edit(|all| {
            check_new(all, &token, secret)?;
            all.insert(
                hash(secret),
                Credential::new(hash(secret), token).map_err(|error| self.unsaved(error))?,
            );
            Ok(())
        })
    }

    /// Removes a token, and returns it.
    pub fn remove(&self, name: &str) -> Result<Token, ServiceError> {
        self.edit(|all| {
            let found = all.values().find(|known| known.token.name == name).map(|known| known.token.clone());
            all.retain(|_, known| known.token.name != name);
            found.ok_or_else(|| {
                refused(Code::WithoutEffect, format!("no token in {} has this name", shown_path(self.0)))
            })
        })
    }

    fn read(&self) -> Result<Credentials, ServiceError> {
        read(self.0).map_err(|why| {
            Problem::new(Code::BadRequest, why)
                .with_hint("nothing was changed; correct the file, or name another")
                .into()
        })
    }

    /// Replaces the file atomically. A lock on its directory makes concurrent commands take turns.
    fn edit<T>(
        &self,
        change: impl FnOnce(&mut Credentials) -> Result<T, ServiceError>,
    ) -> Result<T, ServiceError> {
        let unsaved = |error| self.unsaved(error);
        let path = self.0.canonicalize().or_else(|_| std::path::absolute(self.0)).map_err(unsaved)?;
        let parts = path.parent().zip(path.file_name().and_then(|name| name.to_str()));
        let found = fs::metadata(&path).ok();
        let (directory, name) = parts
            .filter(|_| found.as_ref().is_none_or(fs::Metadata::is_file))
            .ok_or_else(|| unsaved(io::Error::other("it is not a regular file")))?;
        let held = File::open(directory).map_err(unsaved)?;
        held.lock().map_err(unsaved)?;
        let mut all = self.read()?;
        let result = change(&mut all)?;
        data_dir::replace_file(directory, name, |file| {
            if let Some(found) = &found {
                // Only root can give a file away. A node that cannot read the result warns.
                fchown(&*file, None, Some(found.gid()))
                    .and_then(|()| fchown(&*file, Some(found.uid()), None))
                    .ok();
            }
            file.set_permissions(
                found.map_or(Permissions::from_mode(NEW_FILE_MODE), |found| found.permissions()),
            )?;
            file.write_all(&encode(&all)?)
        })
        .map_err(unsaved)?;
        Ok(result)
    }

    fn unsaved(&self, error: io::Error) -> ServiceError {
        let problem = Problem::new(Code::BadRequest, format!("cannot write {}: {error}", shown_path(self.0)));
        problem.with_hint("name a file in a directory that you can write").into()
    }
}
