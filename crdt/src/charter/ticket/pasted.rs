//! Finds a ticket in text that a mail client or chat program has wrapped, quoted or added to.

use zeroize::Zeroizing;

use super::{PREFIX, TicketError};
use crate::base::limits::TICKET_TEXT_BYTES_MAX;

/// Maximum number of word boundaries to try as the end of a ticket, besides the end of the text.
const ENDS_MAX: usize = 512;

/// Drops every character that cannot occur in a ticket, then calls `parse` with each word boundary as the end. Only the
/// checksum can distinguish the ticket's last line from the first word of an email signature.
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
