//! Shares, by which a node knows that it holds only a part of another node's transaction.
//!
//! One change of each part has a share: a word in the last line of its message, such as `x0f3a9c21`. The shares of a
//! transaction XOR to zero. So do all that a node has of one actor, unless a part is missing.

use std::fmt;
use std::num::NonZeroU32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(pub(crate) NonZeroU32);

impl Share {
    /// Finds the share in a change's message.
    pub(crate) fn of(message: Option<&str>) -> Option<Self> {
        let tag = message?.lines().next_back().filter(|tag| tag.starts_with('~'))?;
        let digits = tag.split(' ').find_map(|word| word.strip_prefix('x'))?;
        NonZeroU32::new(u32::from_str_radix(digits, 16).ok()?).map(Self)
    }

    /// The XOR of the shares of these changes.
    pub(crate) fn sum<'a>(changes: impl Iterator<Item = &'a super::ChangeChunk>) -> u32 {
        changes
            .filter_map(|change| Self::of(change.message.as_deref()))
            .fold(0, |sum, share| sum ^ share.0.get())
    }

    /// The same message without its share.
    pub(crate) fn remove_from(message: &str) -> Option<String> {
        let (before, after) = message.rsplit_once(&format!(" {}", Self::of(Some(message))?))?;
        Some([before, after].concat())
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x{:08x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tag_has_a_share() {
        let message = "> x00000001\n~set tx2 x0000000f n3";
        assert_eq!(Share::of(Some(message)).map(|share| share.to_string()).as_deref(), Some("x0000000f"));
        assert_eq!(Share::remove_from(message).as_deref(), Some("> x00000001\n~set tx2 n3"));
        for without in ["x00000001", "> x00000001\n~set", "~set x00000000", "~set xyz"] {
            assert_eq!(Share::of(Some(without)), None, "{without}");
        }
    }
}
