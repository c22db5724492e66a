//! How a re-issue names the changes that it gives up: `reissue HASH...` as the first line of its message, oldest first.

use crate::id::ChangeHash;

const WORD: &str = "reissue";

pub(crate) fn reissue_message(originals: impl Iterator<Item = ChangeHash>) -> String {
    originals.fold(WORD.to_owned(), |message, hash| format!("{message} {hash}"))
}

/// The changes that a message gives up, if it is that of a re-issue.
pub(super) fn originals(message: &str) -> Option<Vec<ChangeHash>> {
    let hashes = message.strip_prefix(WORD)?.strip_prefix(' ')?.lines().next()?;
    hashes.split(' ').map(|hash| hash.parse().ok()).collect()
}
