//! Property 20: in a healthy, connected fleet no member is shown as away or left.

use super::Finding;
use super::Property;

/// Checks one node's member list in a healthy fleet; `absent` are the nodes that it shows as away or left.
pub(crate) fn check(node: usize, absent: &[usize]) -> Option<Finding> {
    let (first, rest) = absent.split_first()?;
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    Some(
        Finding::at(
            Property::Membership,
            node,
            format!("shows {{other}}{more} as away or left in a healthy fleet"),
        )
        .about(*first),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_member_that_is_shown_as_away_is_found() {
        assert_eq!(check(0, &[]), None);
        assert_eq!(check(0, &[4, 5]).and_then(|found| found.other), Some(4));
    }
}
