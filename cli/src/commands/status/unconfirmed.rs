//! Tells whoever replaces a host that it may hold the only copy of some documents.

use std::io;

use starling_api::member::MemberState;
use starling_api::space::Space;
use starling_api::status::Status;

use super::SPACES_LISTED_MAX;
use crate::terminal::format::counted;
use crate::terminal::output::{Colour, Output};

/// The shared spaces of a running node in which no member was in sync at its last report. Under steady writes none is
/// equal, so a live member counts unless it is known to be behind.
pub(super) fn without_member_in_sync(status: &Status) -> Vec<Space> {
    let has_live_host = status.hosts.iter().any(|host| host.state == MemberState::Alive);
    let is_in_sync = |id: &str| {
        let mut lags = status.lag.iter().filter(|lag| lag.space == id);
        lags.any(|lag| lag.in_sync > 0 || (has_live_host && lag.behind.is_none()))
    };
    let mut spaces = status.spaces.clone();
    spaces.retain(|it| it.members > 1 && !is_in_sync(&it.id));
    spaces
}

/// The name of each space with such documents, and a sentence about them.
fn lines(spaces: &[Space]) -> Vec<(String, String)> {
    let counts = spaces.iter().filter_map(|it| Some((it, it.unconfirmed.filter(|it| it.documents > 0)?)));
    let mut lines = Vec::from_iter(counts.map(|(space, count)| {
        let more = if count.is_partial { "over " } else { "" };
        let verb = if count.documents == 1 { "has" } else { "have" };
        let documents = counted(count.documents, "document");
        (
            space.name.clone(),
            format!("{more}{documents} {verb} changes that no other host has confirmed; keep this disk"),
        )
    }));
    if lines.len() > SPACES_LISTED_MAX {
        let rest = lines.split_off(SPACES_LISTED_MAX - 1).len();
        lines.push((format!("{rest} more spaces"), "likewise; `--output json` has their counts".to_owned()));
    }
    lines
}

pub(super) fn print_fields(spaces: &[Space], out: &mut Output) -> io::Result<()> {
    lines(spaces)
        .into_iter()
        .try_for_each(|(name, text)| out.fields([("at risk", Some(format!("{name}: {text}")))]))
}

pub(super) fn print(spaces: &[Space], out: &mut Output) -> io::Result<()> {
    for (at, (name, text)) in lines(spaces).into_iter().enumerate() {
        if at == 0 {
            out.line("")?;
        }
        out.prose((Some(Colour::Bold), &format!("{name}: ")), (Some(Colour::Yellow), &text))?;
    }
    Ok(())
}
