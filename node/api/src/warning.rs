//! The table of warnings behind `status`, metrics, the log and `docs/reference/warnings.md`.
//!
//! A code never changes its meaning. The table is ordered by urgency, and each kind has a severity, an impact and a
//! command that fixes or diagnoses it. The conditions that raise a warning are checked by the caller, which creates it
//! with [`WarningKind::warn`].

use std::fmt::Write as _;

use crate::status::Warning;

/// How serious a kind of warning is, which decides the checks that it fails.
///
/// A kind that means lost data, a lost right, a stolen identity or an invalid certificate fails `status --check`,
/// provided that a repair or `dismiss` can end it. Otherwise it would block a deployment gate for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// The node malfunctions until it is repaired. It fails `status --check` and `doctor`.
    Critical,
    /// The node's files need a repair. It fails `status --check`, whichever spaces that covers.
    NodeError,
    /// The spaces that the message names need a repair or a decision. It fails a `status --check` that covers one.
    SpaceError,
    /// A malfunction that no repair is sure to end. It fails only `doctor`.
    Defect,
    /// It fails no check by itself.
    Notice,
}

impl Severity {
    /// Returns the severity of a code. An unknown code is a notice.
    #[must_use]
    pub fn of(code: &str) -> Self {
        ALL.get(place(code)).map_or(Self::Notice, |kind| kind.severity)
    }

    /// Returns true if it fails `status --check`.
    #[must_use]
    pub const fn fails_check(self) -> bool {
        matches!(self, Self::Critical | Self::NodeError | Self::SpaceError)
    }

    /// Returns true if `doctor` reports it as a failure.
    #[must_use]
    pub const fn fails_doctor(self) -> bool {
        matches!(self, Self::Critical | Self::Defect)
    }
}

/// One kind of warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WarningKind {
    /// The stable code.
    pub code: &'static str,
    /// How serious it is.
    pub severity: Severity,
    /// A general description. Each warning's message adds names and measurements.
    pub sentence: &'static str,
    /// Its impact.
    pub why: &'static str,
    /// A command that fixes or diagnoses it. A node replaces the words in capitals, and adds `--space` if needed.
    pub command: &'static str,
}

impl WarningKind {
    /// Creates a warning of this kind. `message` describes this occurrence.
    #[must_use]
    pub fn warn(&self, message: impl Into<String>) -> Warning {
        Warning {
            code: self.code.to_owned(),
            message: message.into(),
            why: self.why.to_owned(),
            command: self.command.to_owned(),
            spaces: Vec::new(),
        }
    }

    /// Its index in [`ALL`]. Lower is more urgent.
    #[must_use]
    pub fn place(&self) -> usize {
        place(self.code)
    }
}

/// Returns the index of a code in [`ALL`]. Unknown codes sort last.
#[must_use]
pub fn place(code: &str) -> usize {
    ALL.iter().position(|kind| kind.code == code).unwrap_or(ALL.len())
}

macro_rules! warnings {
    ($( $name:ident $code:literal $severity:ident $sentence:literal, $why:literal, $command:literal; )+) => {
        $(
            #[doc = $sentence]
            pub const $name: WarningKind = WarningKind {
                code: $code,
                severity: Severity::$severity,
                sentence: $sentence,
                why: $why,
                command: $command,
            };
        )+

        /// Every kind, the most urgent first.
        pub const ALL: &[WarningKind] = &[$($name),+];
    };
}

warnings! {
    NO_ROOM "no-room" Critical
        "The store's file system has less than 4 MiB free.",
        "Writes may fail until space is freed. Reads still work and no data is lost.",
        "df -h";
    STORE_FAULT "store-fault" Defect
        "A store read or write failed in the last ten minutes.",
        "The affected requests were rejected. Intermittent errors often precede a disk failure.",
        "starling verify";
    SPACE_FULL "space-full" SpaceError
        "A space has reached its quota on this node.",
        "This node rejects writes to the space, except deletions, and stops receiving its changes. No data is lost, and \
         other nodes and spaces are unaffected. Restart with a larger `--space-quota`, or delete unneeded documents.",
        "starling config show";
    CERTIFICATE_INVALID "certificate-invalid" Critical
        "A certificate in the API's TLS chain has expired or is not valid yet.",
        "Remote clients refuse to connect. Replication and the API socket still work. Check this host's clock, \
         then replace the certificate.",
        "systemctl reload starling";
    SAME_IDENTITY "same-identity" Critical
        "Two processes are using the same identity, either this node's or another member's.",
        "Nodes that share a key compete for connections, so each misses updates. The usual cause is a \
         copied data directory or machine image.",
        "starling id";
    TURNED_AWAY "turned-away" Notice
        "A peer closes every connection from this node immediately.",
        "The two nodes cannot sync. Either the peer has blocked this node or reached its connection limit, \
         or another process is using this node's key (a copied data directory).",
        "starling id";
    DIVERGED "diverged" Defect
        "This node could not apply a valid change.",
        "This node shows the document without the change, while others may include it. Either the \
         document exceeds the size limit or this is a bug.",
        "starling quarantine";
    FORK "fork" Defect
        "An author signed two different changes with the same sequence number.",
        "The author is malicious or its identity is running twice. Both branches are quarantined, with \
         the changes that depend on them.",
        "starling forks";
    PARTLY_REVOKED "partly-revoked" Notice
        "A host that was revoked from all spaces, or from one in the last 30 days, is still a member of another.",
        "This node may lack that revocation, for example after a restore. After `--all-spaces` it refuses the host \
         there until you revoke or grant it. Otherwise the host can still read and write there. If it should \
         lose all access, revoke it on an admin's node or with --admin-key.",
        "starling revoke KEY --all-spaces";
    PARTLY_ROTATED "partly-rotated" SpaceError
        "An admin key that was replaced in one space is still valid in another.",
        "Anyone with the old key can still administer that space. Repeat the rotation through this node with \
         `starling --space '*' space rotate-admin --admin-key OLD --to NEW`.",
        "starling --space '*' charter";
    STRUCK "struck" SpaceError
        "A revocation, a closed invite or a membership was struck by a removal that did not know of it.",
        "A revoked host has its access back, or a member has lost its own. If the decision still holds, \
         repeat it on an admin's node or with --admin-key. Otherwise accept the \
         result with `starling dismiss struck`.",
        "starling charter";
    HIDDEN_CHANGES "hidden-changes" SpaceError
        "Valid changes are not shown, because a revocation or key rotation did not accept them, a fork cut them off, \
         or the history that they need was pruned or erased.",
        "They may be a thief's, or confirmed work. Restore those that you want with `starling readmit`, on a node \
         that may write them. Only then run `starling dismiss hidden-changes`.",
        "starling readmit --all --dry-run";
    LATE_CHANGES "late-changes" SpaceError
        "Changes that a removal did not accept are shown, because a member built on them.",
        "They may be a thief's. On a writer's node, take back unwanted ones with `starling undo`, then run \
         `starling dismiss late-changes`.",
        "starling history DOC";
    PRUNE_REFUSED "prune-refused" SpaceError
        "This node did not install a keeper's prune, because it would alter a document.",
        "The keeper is faulty or compromised, or this node's copy is damaged. This node keeps its history. \
         Compare the two first. If the keeper is right, `starling dismiss prune-refused` accepts a prune that only drops \
         or changes a document. If it is compromised, an admin should revoke it.",
        "starling compare --doc=DOC KEEPER";
    PRUNE_INVALID "prune-invalid" SpaceError
        "This node holds a prune that other nodes ignore, because its keeper lost the role.",
        "New hosts lack the pruned documents, and the next keeper takes them back to older values. Unless that \
         keeper was stolen, an admin should accept the prune before naming another.",
        "starling space retention --accept-prune ID";
    PRUNE_DIFFERS "prune-differs" SpaceError
        "This node and a connected member do not accept each other's last prune.",
        "They cannot store each other's changes to the pruned documents, and their syncs confirm nothing. Unless a \
         keeper merges the prunes soon, `starling status` on one of the two names the cause and the repair.",
        "starling space retention";
    PRUNE_WITHDRAWN "prune-withdrawn" SpaceError
        "This node gave up a prune by a member that is no longer a keeper.",
        "Documents whose deletion only that prune recorded may be back. If so, delete them on a writer's node, then run \
         `starling dismiss prune-withdrawn`.",
        "starling ls";
    UNSAFE_NAME "unsafe-name" Notice
        "A document's name has a `.` or `..` segment.",
        "HTTP clients resolve such a name to a different path, so a script may change or delete the wrong \
         document. Copy it to a new name if you need it, delete it with `starling rm`, and check its author.",
        "starling get DOC";
    CLOCK_UNSET "clock-unset" Notice
        "This host's clock is set to a date before 2020.",
        "QUIC connections may fail, because peers' certificates are not valid yet. TCP still works. Changes get \
         wrong timestamps and lose to concurrent ones, and invite expiry is unreliable.",
        "timedatectl set-ntp true";
    QUARANTINE "quarantine" Notice
        "Some changes are quarantined.",
        "Quarantined changes are invalid or depend on an invalid change. Every node excludes them from \
         its documents.",
        "starling quarantine";
    REVOKED "revoked" SpaceError
        "This node's membership in a space was revoked.",
        "It still serves its old copy, but cannot write and receives no changes. An admin can readmit it \
         with `starling grant`. If it joined with a closed bootstrap secret, give it the current one.",
        "starling charter";
    BAD_BOOTSTRAP "bad-bootstrap" Notice
        "A file in a bootstrap directory cannot be used.",
        "This node has not joined that file's space. Its other spaces are unaffected. Fix or remove the file, and \
         send SIGHUP.",
        "systemctl reload starling";
    BAD_TOKEN_FILE "bad-token-file" NodeError
        "The file of declared tokens cannot be used.",
        "The node keeps the tokens that it last read, and has none of them after a restart. Fix the file.",
        "starling token list";
    NOT_JOINED "not-joined" SpaceError
        "No member has approved this node's join yet.",
        "This node cannot receive or write documents until a member approves its join.",
        "starling doctor";
    NOT_SYNCED "not-synced" SpaceError
        "This node has not synced since it joined or was restored.",
        "Its documents and member list may be out of date, and writes may conflict with newer ones. It syncs when \
         a member answers. Only if none will, run `starling dismiss not-synced`, with `--space '*'` for all spaces.",
        "starling doctor";
    BUSY "busy" Notice
        "Requests were rejected in the last ten minutes because the node was overloaded.",
        "Clients received status 503 and may not have retried. No request was partly applied.",
        "starling top";
    LOW_MEMORY "low-memory" Notice
        "The index of the documents does not fit in the memory limit, or the process exceeds that limit.",
        "The host may swap or kill the node. Acknowledged writes are safe. Raise `--memory-limit` and the host's memory. \
         The index shrinks only when a retention prunes deleted documents.",
        "starling config show";
    LOW_ROOM "low-room" Notice
        "The store's file system has less than 256 MiB free.",
        "When the disk is full, writes fail. Reads keep working.",
        "starling compact";
    SPACE_FILLING "space-filling" Notice
        "A space has used 90% of its quota on this node.",
        "At the quota, this node rejects writes to the space and stops receiving its changes. Restart with a larger \
         `--space-quota`, or delete unneeded documents.",
        "starling config show";
    LOG_FILLING "log-filling" Notice
        "A space's membership log is at least half full.",
        "The log is never pruned. A full one refuses grants, joins and erasures; revocations have a reserve. Plan a \
         move to a new space with `export` and `import`. If you must erase documents, `--prefix` covers many at once.",
        "starling charter";
    CERTIFICATE_NOT_RELOADED "certificate-not-reloaded" NodeError
        "The last reload of the API's TLS files failed.",
        "The node serves the previous certificate, but cannot start with these files. Fix them.",
        "systemctl reload starling";
    CERTIFICATE_EXPIRING "certificate-expiring" Notice
        "A certificate in the API's TLS chain expires within 30 days, and within a fifth of its lifetime.",
        "Remote clients will then refuse to connect. Renew the certificate.",
        "systemctl reload starling";
    NO_PEERS "no-peers" Notice
        "No other node is connected.",
        "This node cannot send or receive changes until a peer connects.",
        "starling doctor";
    CANNOT_SYNC "cannot-sync" Defect
        "Connections to a member open, but syncs over them fail.",
        "The two nodes do not exchange changes. The path may drop large packets or be too slow. The node that dials \
         tries its other transports and smaller TCP segments. Test the path with `ping -M do -s 1472 HOST`.",
        "starling doctor";
    NOT_LISTENING "not-listening" Notice
        "A listen address cannot be bound.",
        "Peers cannot connect there. The node retries every few seconds, so an address that appears later is used.",
        "ip address";
    FALLING_BEHIND "falling-behind" Notice
        "A connected host and this node have not caught up with each other for two minutes.",
        "One of them serves stale data. Its link may be too slow for the write rate, or its disk or quota full.",
        "starling compare MEMBER";
    BEHIND "behind" Notice
        "A member reported changes that this node has still not received.",
        "Reads on this node may be stale. If this persists, anti-entropy between the two nodes is failing.",
        "starling compare MEMBER";
    DOCUMENTS_MEMORY "documents-memory" Notice
        "Many documents were evicted from the cache and rebuilt in the last ten minutes.",
        "Reads and writes are slower because documents must be rebuilt from history. No data is lost. Restart with a \
         larger `--memory-limit` or `--documents-memory`.",
        "starling config show";
    SLOW_PEER "slow-peer" Notice
        "Gossip to a slow peer was dropped in the last ten minutes.",
        "The peer's link or host cannot keep up. It receives the changes later through anti-entropy and \
         does not delay other nodes.",
        "starling peers";
    SLOW_WATCH "slow-watch" Notice
        "A watcher fell behind in the last ten minutes.",
        "The watcher still sees every changed document, but may skip intermediate versions. Use a \
         narrower prefix or a faster consumer.",
        "starling top";
    ERASE_PENDING "erase-pending" Notice
        "Erased data is still in the store file.",
        "Anyone who can read the file can recover it. Restart the node, or stop it and compact. Both rewrite the \
         file, which needs free space for a copy of the remaining data.",
        "systemctl restart starling";
    ERASURE_WAITS "erasure-waits" Notice
        "An erasure is requested, and the history is still readable.",
        "It finishes once every member that may write the documents has confirmed. Start the members that it names, or \
         write off those that are gone for good. If it names a document, that had a concurrent edit: erase it again.",
        "starling space retention";
    EXPIRY_WAITS "expiry-waits" Notice
        "This keeper deletes no expired documents, because a connected member does not finish a sync.",
        "That member may have newer changes. Repair its link or stop it. Only if it is out of your control should an \
         admin revoke it.",
        "starling members";
    NO_KEEPER "no-keeper" SpaceError
        "A space has a retention policy or unmerged prunes, but every keeper is removed or written off, or has left.",
        "Nothing is pruned and no document expires, so the store grows. No data is lost. An admin can name a \
         writer of the whole space with `starling space retention PERIOD --keeper MEMBER`.",
        "starling space retention";
    KEEPER_NOT_JOINED "keeper-not-joined" SpaceError
        "A named keeper has not joined its space.",
        "It has no copy of the space, and nothing is pruned. Give that host the space's secret. Only if it will never \
         join, name the other keepers alone, on an admin's node or with --admin-key.",
        "starling space retention";
    KEEPER_AWAY "keeper-away" SpaceError
        "A prune is due, but another keeper does not answer.",
        "History grows until it does. No data is lost. Start it or repair its link. Write it off, on an admin's node or \
         with --admin-key, only if it is down for good: if both sides of a \
         partition prune, one side's changes can end up in quarantine.",
        "starling dismiss members-away --member MEMBER";
    MEMBERS_AWAY "members-away" Notice
        "Some members have stopped sending heartbeats.",
        "Members that are away cannot exchange changes with this node. They catch up automatically when \
         they return. Only if one is gone for good, an admin can revoke it or run \
         `starling dismiss members-away --member MEMBER`.",
        "starling members --state away";
    CLOCK "clock" Notice
        "A member's clock differs significantly from this node's.",
        "The earlier of two concurrent writes may win, expiring entries may be missing, timestamps are \
         misleading and invites expire early or late.",
        "starling members";
    NO_TOKEN_FILE "no-token-file" Notice
        "The file of declared tokens does not exist.",
        "The node refuses every token that it was meant to declare. Correct the path, or create the file; an empty \
         one declares none.",
        "starling config show";
    INVALID_PATTERN "invalid-pattern" Notice
        "A validation rule has an invalid regular expression.",
        "The pattern matches nothing, so the rule refuses good values or passes bad ones. Correct it.",
        "starling get .starling-rules";
    OLD_VERSION "old-version" Notice
        "Some members run an older release, so they hold a space's level back or are refused.",
        "Upgrade them. A refused host keeps its writes, and sends them after its upgrade. If one will never return, \
         revoke it, or run `starling dismiss members-away --member NAME` as an admin.",
        "starling members";
    VERSIONS "versions" Notice
        "Some members run a different version from this node.",
        "A node replicates with its own release and the one before. Upgrade the older nodes.",
        "starling members";
    DOCUMENT_FILLING "document-filling" Notice
        "A document has used half of a size limit.",
        "At the limit it refuses writes. Split it, or copy its value to a new name.",
        "starling get DOC";
    BROKEN_RULE "broken-rule" Notice
        "Some documents break a validation rule.",
        "Readers get a value that the rule forbids, after a merge or because the rule is newer. A write to the rule's \
         fields must make the document valid. Other writes are accepted.",
        "starling conflicts";
    CONFLICTS "conflicts" Notice
        "Some documents have open conflicts.",
        "All nodes show the same value, but a concurrent write is hidden. A writer can keep or restore it with \
         `starling resolve`.",
        "starling conflicts";
    LARGE_DOCUMENT "large-document" Notice
        "A document has more than 5,000 maps, lists and texts, including deleted ones.",
        "Writes and the first read get slower on every node. Deleting values does not help, because \
         history keeps them. Split the data into smaller documents.",
        "starling history DOC";
}

/// Generates `docs/reference/warnings.md`.
#[must_use]
pub fn reference() -> String {
    let mut text = String::from(
        "# Warnings\n\n\
         `starling status` lists active warnings, most urgent first, each with its impact and a command that can be\n\
         pasted on that node. Add `--admin-key FILE` to an admin's command on a node that is no admin.\n\n\
         Warnings also appear in `GET /v1/status`, in the metric `starling_warnings`, and as the log events `warning` and\n\
         `warning_over`. [Monitoring](../operate/monitoring.md#alerts) has the runbooks.\n\n\
         A warning that is marked in the second column fails [`status --check`](health.md#status---check).\n\n\
         This page is generated from `node/api/src/warning.rs`.\n\n\
         | code | fails the check | meaning | next |\n\
         | --- | --- | --- | --- |\n",
    );
    for WarningKind { code, severity, sentence, command, .. } in ALL {
        let fails = if severity.fails_check() { "yes" } else { "" };
        writeln!(text, "| `{code}` | {fails} | {sentence} | `{command}` |")
            .expect("writing to a string does not fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_kind_has_a_unique_code_and_complete_texts() {
        let codes: BTreeSet<&str> = ALL.iter().map(|kind| kind.code).collect();
        assert_eq!(codes.len(), ALL.len());
        for kind in ALL {
            assert!(kind.code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{}", kind.code);
            for text in [kind.sentence, kind.why] {
                assert!(text.ends_with('.') && !text.contains('|'), "{}: {text}", kind.code);
            }
            assert!(!kind.command.is_empty() && !kind.command.contains('`'), "{}", kind.code);
        }
        assert!(NO_ROOM.place() < LOW_ROOM.place() && place("made-next-year") == ALL.len());
    }

    #[test]
    fn the_document_is_made_from_the_table() {
        assert_eq!(
            include_str!("../../../docs/reference/warnings.md"),
            reference(),
            "regenerate it: cargo run -p starling-api --example warnings > docs/reference/warnings.md"
        );
    }
}
