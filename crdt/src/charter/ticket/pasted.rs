//! Finds a ticket in text that a mail client or chat program has wrapped, quoted or added to.

use zeroize::Zeroizing;

use super::{PREFIX, TicketError};
use crate::limits::TICKET_TEXT_BYTES_MAX;

/// Most word boundaries tried as the end of a ticket, besides the end of the text. It bounds the work.
const ENDS_MAX: usize = 512;

/// Drops every character that no ticket contains, and lets `parse` try each word boundary as the ticket's end:
/// only the checksum can tell its last line from the first word of a signature.
pub(super) fn find<T>(text: &str, parse: impl Fn(&str) -> Result<T, TicketError>) -> Result<T, TicketError> {
    let is_foreign = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | ':');
    let words = || text.split(is_foreign).filter(|word| !word.is_empty());
    let mut joined = Zeroizing::new(String::with_capacity(text.len()));
    joined.extend(words());
    let start = joined.find(PREFIX).ok_or(TicketError::NotATicket)?;
    let ends = words().scan(0, |end, word| {
        *end += word.len();
        Some(*end)
    });
    ends.filter(|end| (start..=start + TICKET_TEXT_BYTES_MAX).contains(end))
        .take(ENDS_MAX)
        .find_map(|end| parse(&joined[start..end]).ok())
        .map_or_else(|| parse(&joined[start..]), Ok)
}
