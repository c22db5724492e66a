//! Improves usage errors for people who know `etcdctl`, `consul`, `serf` or `git`.

use clap::error::{ContextKind, ContextValue};
use starling_api::command::quote;

use crate::terminal::output::Stderr;
use crate::terminal::wrap::hanging;

/// Habitual command lines, separated by commas, with a hint. A line is the first words of a command, and optionally the
/// flag or argument that the error names. The longest match wins. `PREFIX` stands for the next word.
const HABITS: &[(&str, &str)] = &[
    ("kv", "there is no `kv`: use get, put, ls, rm, import and export directly"),
    ("kv get, cat, show, read", "`starling get DOC` prints a document, and `--at HEADS` an earlier version"),
    ("kv put, write, create", "`starling put DOC JSON` writes a document"),
    ("del, delete, remove, kv delete", "`starling rm DOC` deletes a document, and `--prefix` several"),
    ("list, keys, ls-files, ls-tree, --keys-only", "`starling ls` lists the names of documents"),
    (
        "get --prefix, get -r, get --recurse, get --from-key",
        "`starling ls PREFIX --values` prints the documents under a prefix",
    ),
    ("get --print-value-only", "`--raw` prints a bare value"),
    ("get --rev", "`starling history DOC` lists the versions, and `--at HEADS` reads one"),
    ("watch --rev", "`--since POSITION` resumes a watch, with only the latest version of each document"),
    (
        "rm --prefix, rm -r",
        "the prefix follows the flag; preview with `starling rm --prefix PREFIX --dry-run`",
    ),
    (
        "ls --prefix, watch --prefix, export --prefix, conflicts --prefix",
        "give the prefix after the flag, or leave the flag out to select every document",
    ),
    ("rm /, unset", "to remove a field, use `starling patch DOC '{\"FIELD\": null}'`"),
    (
        "resolve <POINTER>",
        "`starling conflicts` shows the pointers; that of a deletion is empty: `starling resolve DOC ''`",
    ),
    ("mv, rename, cp", "to copy a document, pipe `starling get OLD` into `starling put NEW`"),
    ("grep, query", "`starling ls --where FILTER` and `starling sql` search the values"),
    ("txn", "`starling batch --atomic FILE` writes several documents together on this node"),
    (
        "lease, session, put --lease",
        "`starling put DOC JSON --ttl 30s` writes an entry that expires; `starling register` renews one",
    ),
    (
        "services, catalog, tags",
        "`starling register` announces a service, and `starling ls --values` lists them",
    ),
    ("event, exec", "write a document, and react to it on each host with `starling watch --exec COMMAND`"),
    (
        "lock, elect, move-leader, leader, operator",
        "there are no leaders and no locks; `starling members` lists the nodes",
    ),
    ("member, nodes, catalog nodes, members list, rtt", "`starling members` lists the nodes"),
    (
        "member add, keygen",
        "run `starling invite` on an admin's node, then `starling join TICKET` on the new host",
    ),
    (
        "member remove, members remove, force-leave",
        "a member that is down catches up when it returns; only if it is gone for good, an admin runs `starling revoke MEMBER`",
    ),
    (
        "member promote, user, role, auth, acl",
        "`starling token create` gives a client access; an admin gives a node a role with `starling grant`",
    ),
    (
        "leave, stop, down",
        "to stop a node, send it SIGTERM; only to delete its copy of a space for good, use `starling space leave`",
    ),
    (
        "token delete",
        "`starling token list` shows the tokens; only to end one's access for good, use `starling token revoke`",
    ),
    ("maint", "there is no maintenance mode; stop `starling register` to withdraw a service"),
    ("agent, start, serve, server, run", "`starling up` runs a node"),
    ("endpoint, info, alarm, cluster", "`starling status` shows the node, its members and its warnings"),
    (
        "endpoint health, health",
        "probe GET /readyz for one node; `starling status --check` also fails if any member is down",
    ),
    ("endpoint hashkv", "`starling compare` compares this node's data with the other members'"),
    ("reachability, debug", "`starling doctor` checks the node and its connections"),
    ("monitor", "`starling top` shows live activity, and `starling log-level` changes what the node logs"),
    ("validate, reload", "`starling config check` validates the settings; restart the node to apply them"),
    ("check, fsck", "`starling verify` checks the store, and `starling bench` measures its speed"),
    ("snapshot", "`starling backup FILE` saves a node's data"),
    (
        "snapshot restore",
        "`starling restore FILE` rebuilds one lost node, which then catches up; it does not roll back the others",
    ),
    ("defrag, gc", "`starling compact` shrinks the store"),
    ("compaction, prune", "`starling space retention` shows how long history is kept"),
    ("init", "start a node with `starling up`, then run `starling space create NAME`"),
    ("clone, make-mirror", "`starling join TICKET` copies a space to this node, and keeps it in sync"),
    ("add, commit", "each write is stored at once; `starling put DOC @FILE -m MESSAGE` writes a file"),
    ("push, pull, fetch", "nodes sync by themselves; `starling wait` returns once they have"),
    (
        "merge, rebase, mergetool",
        "nodes merge by themselves; `starling conflicts` lists what needs a decision",
    ),
    (
        "checkout, reset, reflog, cherry-pick",
        "`starling history DOC` lists the versions; `starling revert DOC --to HEADS --dry-run` previews a return to one",
    ),
    (
        "branch, switch, stash, tag",
        "there are no branches or tags; `starling get DOC --heads` names a version",
    ),
    (
        "log --oneline, log -1",
        "`starling history -n 1` shows the last change; in a pipe, each change is one line",
    ),
    ("config get, config list, config --list", "`starling config show` lists the settings"),
    ("remote", "`starling peers` lists the connected nodes"),
    ("--json, --format, --write-out, -w, members -f", "use `--output json`, or `-o json`"),
    ("--endpoints, --http-addr, --rpc-addr", "`--node ADDRESS` selects a node"),
];

/// Commands and subcommands that remove data, access or a connection. A guess by spelling never names one.
const DESTRUCTIVE: [&str; 18] = [
    "rm",
    "erase",
    "revert",
    "undo",
    "restore",
    "revoke",
    "dismiss",
    "leave",
    "close",
    "rotate",
    "rotate-admin",
    "remove",
    "block",
    "down",
    "kill",
    "wipe",
    "cut",
    "stop",
];

/// Likewise for flags.
const DESTRUCTIVE_FLAGS: [&str; 2] = ["--force", "--prune"];

/// The hint for a usage error. `words` are the command and its operands.
pub(super) fn hint(error: &clap::Error, words: &[String]) -> Option<String> {
    let words = words.strip_prefix(&["help".to_owned()]).unwrap_or(words);
    let at_fault =
        error.get(ContextKind::InvalidArg).or(error.get(ContextKind::InvalidSubcommand))?.to_string();
    let matches = |line: &str| {
        let mut expected = Vec::from_iter(line.split(' '));
        let is_named = match expected.pop_if(|last| last.starts_with(['-', '/', '<'])) {
            Some("/") => at_fault.starts_with('/'),
            Some("-1") => at_fault.strip_prefix('-').is_some_and(|count| count.parse::<u8>().is_ok()),
            Some(argument) => at_fault.split(' ').next() == Some(argument),
            None => expected.contains(&at_fault.as_str()),
        };
        (is_named && words.iter().take(expected.len()).eq(&expected)).then_some(expected.len())
    };
    let lines = HABITS.iter().flat_map(|(lines, hint)| lines.split(", ").map(move |line| (line, hint)));
    let (length, hint) = lines.filter_map(|(line, hint)| Some((matches(line)?, hint))).max()?;
    Some(words.get(length).map_or_else(|| (*hint).to_owned(), |next| hint.replace("PREFIX", &quote(next))))
}

/// Replaces clap's guesses with the hint, or else removes the destructive ones.
pub(super) fn advise(mut error: clap::Error, hint: Option<&str>) -> clap::Error {
    let is_harmless = |guess: &String| !DESTRUCTIVE.contains(&guess.as_str());
    // The second kind of guess names a flag of a subcommand. Its other tips only repeat the user's word.
    for kind in [ContextKind::SuggestedArg, ContextKind::Suggested] {
        let guess = error.get(kind).map(ToString::to_string).unwrap_or_default();
        if guess.split([' ', '\'']).any(|word| DESTRUCTIVE_FLAGS.contains(&word)) {
            error.remove(kind);
            // The usage line includes the guess.
            error.remove(ContextKind::Usage);
        }
    }
    let guesses = error.remove(ContextKind::SuggestedSubcommand);
    if let Some(hint) = hint {
        let label = "  tip: ";
        let text = hanging(label, hint, Stderr::detect().columns).split_off(label.len());
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![text.into()]));
    } else if let Some(ContextValue::Strings(mut guesses)) = guesses
        // The closest guess comes last. Without it, the others mislead.
        && guesses.last().is_some_and(is_harmless)
    {
        guesses.retain(is_harmless);
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(guesses));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::suggest::{Part, parts};

    #[test]
    fn no_guess_offers_a_destructive_flag() {
        let lines = ["apply d --prun", "space leave s --forse", "space --forc leave s", "revoke m --forced"];
        for line in lines {
            let words = ["starling"].into_iter().chain(line.split(' '));
            let error = crate::command_line::command().try_get_matches_from(words).expect_err(line);
            let text = advise(error, None).to_string().replace("--forced", "");
            assert!(!DESTRUCTIVE_FLAGS.iter().any(|flag| text.contains(flag)), "{text}");
        }
    }

    #[test]
    fn every_habit_gets_its_hint_and_every_hint_names_real_commands() {
        let mut command = crate::command_line::command();
        for (lines, expected) in HABITS {
            for line in lines.split(", ") {
                let line = line.replace(" /", " doc /field").replace("<POINTER>", "doc");
                let error = command
                    .try_get_matches_from_mut(["starling"].into_iter().chain(line.split(' ')))
                    .expect_err(&line);
                let words =
                    Vec::from_iter(line.split(' ').filter(|word| !word.starts_with('-')).map(String::from));
                assert_eq!(hint(&error, &words).as_deref(), Some(*expected), "{line}");
            }
            for part in parts(expected) {
                let Part::Command(line) = part else { continue };
                let mut names =
                    line.split(' ').skip(1).take_while(|word| word.starts_with(char::is_lowercase));
                let found = names.try_fold(&command, |above, name| above.find_subcommand(name)).expect(line);
                for flag in line.split(' ').filter_map(|word| word.strip_prefix("--")) {
                    assert!(found.get_arguments().any(|arg| arg.get_long() == Some(flag)), "{line}");
                }
            }
        }
    }
}
