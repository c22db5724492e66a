//! What every command shares on the terminal: flags, input, output and failures.

pub(crate) mod args;
pub(crate) mod bundle_diff;
pub(crate) mod changes;
pub(crate) mod differences;
pub(crate) mod escape;
pub(crate) mod excerpt;
pub(crate) mod failure;
pub(crate) mod format;
pub(crate) mod heads;
pub(crate) mod hold;
pub(crate) mod input;
pub(crate) mod moment;
pub(crate) mod next_steps;
pub(crate) mod output;
pub(crate) mod prompt;
pub(crate) mod run;
pub(crate) mod spreadsheet;
pub(crate) mod suggest;
pub(crate) mod wrap;
