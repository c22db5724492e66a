//! Property 18: every requested fault takes effect. One that did has *fired*.

/// Reports the requested faults that had no effect. Each item is (name, times fired).
pub fn check<'a>(requested: impl IntoIterator<Item = (&'a str, u64)>) -> Vec<String> {
    requested
        .into_iter()
        .filter(|(_, fired)| *fired == 0)
        .map(|(name, _)| {
            format!(
                "the fault {name} was asked for and never did anything: lengthen it, or set optional = true"
            )
        })
        .collect()
}

/// Reports the nodes that are configured as hostile but never misbehaved. Each item is (name, hostile acts).
pub fn check_behaviours<'a>(hostile: impl IntoIterator<Item = (&'a str, u64)>) -> Vec<String> {
    hostile
        .into_iter()
        .filter(|(_, acts)| *acts == 0)
        .map(|(name, _)| format!("{name} is configured as hostile but never misbehaved"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_did_nothing_is_named() {
        assert_eq!(check([("loss", 3)]), Vec::<String>::new());
        assert_eq!(check([("loss", 3), ("pause", 0)]).len(), 1);
    }

    #[test]
    fn a_hostile_node_that_did_nothing_is_named() {
        assert_eq!(check_behaviours([("liar-0", 3)]), Vec::<String>::new());
        assert!(check_behaviours([("liar-0", 3), ("liar-1", 0)])[0].starts_with("liar-1"));
    }
}
