//! Reads a command line that clap has refused.

use std::ffi::OsString;

use clap::Command;

/// The command and the other words that are neither a flag nor the value of a global option.
pub(super) fn operands(command: &Command) -> Vec<String> {
    placed_operands(command).into_iter().map(|(_, word)| word).collect()
}

fn placed_operands(command: &Command) -> Vec<(usize, String)> {
    let words = Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    let is_global = |word: &str| {
        word == "-o"
            || command
                .get_arguments()
                .any(|arg| arg.is_global_set() && arg.get_long() == word.strip_prefix("--"))
    };
    let places = (1..words.len()).filter(|&at| !words[at].starts_with('-') && !is_global(&words[at - 1]));
    places.map(|at| (at, words[at].clone())).collect()
}

/// Rewrites `--prefix app/`, and etcd's `app/ --prefix`, for a command whose first operand is a prefix.
pub(super) fn with_prefix_as_operand(command: &Command) -> Option<Vec<OsString>> {
    let (name_at, name) = placed_operands(command).into_iter().next()?;
    command.find_subcommand(name)?.get_positionals().next().filter(|arg| arg.get_id() == "prefix")?;
    let mut words = Vec::from_iter(std::env::args_os());
    let is_flag = |word: &OsString| word.to_string_lossy().split('=').next() == Some("--prefix");
    let at = words.iter().take_while(|word| *word != "--").position(is_flag).filter(|at| *at > name_at)?;
    let is_operand = |word: &OsString| !word.as_encoded_bytes().starts_with(b"-");
    let prefix = match words.remove(at).to_str()?.split_once('=') {
        Some((_, prefix)) => prefix.into(),
        None if words.get(at).is_some_and(is_operand) => words.remove(at),
        // A flag without any prefix often comes from an unset shell variable, and must not select every document.
        None => {
            let matches = command.clone().try_get_matches_from(&words).ok()?;
            return matches.subcommand()?.1.contains_id("prefix").then_some(words);
        }
    };
    words.insert(name_at + 1, Some(prefix).filter(is_operand)?);
    Some(words)
}

/// Gives a second dash to Consul's `-http-addr` and `-rpc-addr`, and to any other word in which clap would find `-h`.
pub(super) fn with_second_dash() -> Option<Vec<OsString>> {
    let mut words = Vec::from_iter(std::env::args_os());
    let word = words.iter_mut().take_while(|word| *word != "--").find(|word| {
        let bytes = word.as_encoded_bytes();
        (bytes.starts_with(b"-h") && bytes.len() > 2) || bytes.starts_with(b"-rpc-addr")
    })?;
    *word = format!("-{}", word.to_string_lossy()).into();
    Some(words)
}
