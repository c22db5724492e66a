//! Defect injection, used to show that the simulator detects known bugs.
//!
//! Only a build made with `STARLING_PLANTED` set contains the defects, and [`plant`] enables one. In any other build
//! the check is a compile-time `false`. This is not a cargo feature, because a workspace build would unify the feature
//! into the product.

#[cfg(starling_planted)]
static CHOSEN: std::sync::OnceLock<String> = std::sync::OnceLock::new();

/// Injects a defect for the rest of the process's life. Returns true if `name` is the active defect, and always false
/// in a build without defects.
pub fn plant(name: &str) -> bool {
    #[cfg(starling_planted)]
    return CHOSEN.get_or_init(|| name.to_owned()) == name;
    #[cfg(not(starling_planted))]
    {
        let _ = name;
        false
    }
}

/// The injected defect, if any.
pub fn chosen() -> Option<&'static str> {
    #[cfg(starling_planted)]
    return CHOSEN.get().map(String::as_str);
    #[cfg(not(starling_planted))]
    None
}

/// Returns true if this defect is injected.
#[inline(always)]
pub(crate) fn is_planted(name: &str) -> bool {
    chosen().is_some_and(|chosen| chosen == name)
}
