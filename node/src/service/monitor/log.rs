//! Logs each warning when it is raised, and each code when its last warning clears.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::status::Warning;
use starling_api::warning::{self, WarningKind};

use crate::service::warnings::recovery::INCIDENT_WARNINGS;

#[derive(Default)]
pub(in crate::service) struct WarningLog {
    /// The first message of each active code.
    codes: BTreeMap<String, String>,
    /// The [`subject`] of each active warning.
    subjects: BTreeSet<Subject>,
}

fn is_incident(warning: &Warning) -> bool {
    INCIDENT_WARNINGS.iter().any(|kind| kind.code == warning.code)
}

/// The kinds whose message changes only with the files, hosts or spaces that it is about. The others have ages or sizes.
const KINDS_WITH_FIXED_MESSAGE: [WarningKind; 10] = [
    warning::BAD_BOOTSTRAP,
    warning::BAD_TOKEN_FILE,
    warning::CERTIFICATE_NOT_RELOADED,
    warning::INVALID_PATTERN,
    warning::MEMBERS_AWAY,
    warning::NOT_LISTENING,
    warning::OLD_VERSION,
    warning::PARTLY_ROTATED,
    warning::REVOKED,
    warning::VERSIONS,
];

/// Tells a warning from the others while it lasts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    code: String,
    /// It names the space, member or document.
    command: String,
    /// Present if another message means another occurrence.
    message: Option<String>,
}

fn subject(warning: &Warning) -> Subject {
    let is_fixed =
        is_incident(warning) || KINDS_WITH_FIXED_MESSAGE.iter().any(|kind| kind.code == warning.code);
    Subject {
        code: warning.code.clone(),
        command: warning.command.clone(),
        message: is_fixed.then(|| warning.message.clone()),
    }
}

impl WarningLog {
    /// Takes all active warnings. Returns the number of new ones.
    pub(super) fn update(&mut self, warnings: &[Warning]) -> usize {
        self.codes.retain(|code, message| {
            let is_active = warnings.iter().any(|active| active.code == *code);
            if !is_active {
                tracing::info!(event = "warning_over", code, said = message, "warning cleared");
            }
            is_active
        });
        self.subjects = &self.subjects & &warnings.iter().map(subject).collect();
        warnings.iter().filter(|warning| self.raise(warning)).count()
    }

    /// Logs the incidents that an operator is about to see, since they may end before the next update.
    pub(in crate::service) fn raise_incidents(&mut self, warnings: &[Warning]) {
        for warning in warnings.iter().filter(|warning| is_incident(warning)) {
            self.raise(warning);
        }
    }

    fn raise(&mut self, warning: &Warning) -> bool {
        let is_new = self.subjects.insert(subject(warning));
        if is_new {
            let Warning { code, message, command, .. } = warning;
            tracing::warn!(event = "warning", code, command, "{message}");
            self.codes.entry(code.clone()).or_insert_with(|| message.clone());
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use starling_api::warning::{BEHIND, HIDDEN_CHANGES, LOW_ROOM};

    use super::*;

    #[test]
    fn a_second_subject_or_incident_is_logged_and_a_changed_figure_is_not() {
        let mut log = WarningLog::default();
        let [first, second] = ["shop-7", "shop-8"]
            .map(|name| Warning { command: format!("starling compare {name}"), ..BEHIND.warn(name) });
        assert_eq!(log.update(&[LOW_ROOM.warn("1 GiB free"), first.clone()]), 2);
        assert_eq!(log.update(&[LOW_ROOM.warn("900 MiB free"), first.clone(), second.clone()]), 1);
        assert_eq!(log.update(&[second.clone(), HIDDEN_CHANGES.warn("2 changes")]), 1);
        assert_eq!(log.update(&[first, second, HIDDEN_CHANGES.warn("3 changes")]), 2);
        assert_eq!(Vec::from_iter(log.codes.keys()), ["behind", "hidden-changes"]);
    }
}
