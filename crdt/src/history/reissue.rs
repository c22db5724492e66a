//! The commit message of a *re-issue*: a change that writes earlier edits again, for example after another author's
//! fork has hidden them.
//!
//! The first line is `reissue HASH...`, listing the superseded changes, oldest first.

use crate::base::id::ChangeHash;

const MESSAGE_PREFIX: &str = "reissue";

pub(crate) fn reissue_message(originals: impl Iterator<Item = ChangeHash>) -> String {
    originals.fold(MESSAGE_PREFIX.to_owned(), |message, hash| format!("{message} {hash}"))
}

/// The superseded changes, if this is the message of a re-issue.
pub(crate) fn originals(message: &str) -> Option<Vec<ChangeHash>> {
    let hashes = message.strip_prefix(MESSAGE_PREFIX)?.strip_prefix(' ')?.lines().next()?;
    hashes.split(' ').map(|hash| hash.parse().ok()).collect()
}
