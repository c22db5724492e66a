//! The validity of the API's TLS certificate chain, and the warnings about it.
//!
//! Every certificate in the file counts, because an expired intermediate fails clients as the server's own does. Names
//! and signatures are left to the clients.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use starling_api::{
    duration,
    status::Warning,
    warning::{CERTIFICATE_EXPIRING, CERTIFICATE_INVALID, CERTIFICATE_NOT_RELOADED},
};
use starling_crdt::base::time::WallTime;

/// Longest notice of an expiry, in seconds.
const NOTICE_SECONDS_MAX: i64 = 30 * 24 * 60 * 60;

/// The notice is at most the lifetime divided by this. Automatic renewals are due when a third is left, and must not
/// raise a warning each time.
const NOTICE_LIFETIME_DIVISOR: i64 = 5;

/// The state of the chain that the API serves.
#[derive(Clone, Debug)]
pub(crate) struct ChainStatus {
    path: PathBuf,
    certificates: Vec<Validity>,
    /// The error of the last reload, if it failed.
    pub(crate) reload_error: Option<String>,
}

/// One certificate's validity period, in Unix seconds. Both ends are included (RFC 5280, 4.1.2.5).
#[derive(Clone, Debug)]
struct Validity {
    /// The position in the file, from 0.
    index: usize,
    subject: String,
    not_before: i64,
    not_after: i64,
}

impl ChainStatus {
    /// Reads the dates of a chain. Skips a certificate that cannot be parsed, as clients do.
    pub(crate) fn new(path: &Path, chain: &[CertificateDer<'_>]) -> Self {
        let certificates = chain.iter().enumerate().filter_map(|(index, der)| {
            let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
            Some(Validity {
                index,
                subject: certificate.subject().to_string(),
                not_before: certificate.validity().not_before.timestamp(),
                not_after: certificate.validity().not_after.timestamp(),
            })
        });
        Self { path: path.to_owned(), certificates: certificates.collect(), reload_error: None }
    }

    /// The earliest expiry in the chain, in Unix seconds.
    pub(crate) fn expiry(&self) -> Option<i64> {
        self.certificates.iter().map(|validity| validity.not_after).min()
    }

    /// Returns the warnings that apply at `now`.
    pub(crate) fn warnings(&self, now: WallTime) -> Vec<Warning> {
        let dates = self.certificates.iter().filter_map(|validity| self.check(validity, now.0 / 1_000));
        let reload = self.reload_error.iter().map(|error| {
            CERTIFICATE_NOT_RELOADED
                .warn(format!("the API still serves its previous TLS certificate: {error}"))
        });
        dates.chain(reload).collect()
    }

    fn check(&self, validity: &Validity, now: i64) -> Option<Warning> {
        let Validity { index, ref subject, not_before, not_after } = *validity;
        let notice = NOTICE_SECONDS_MAX.min((not_after - not_before) / NOTICE_LIFETIME_DIVISOR);
        let until = |time: i64| duration::format(Duration::from_secs(time.abs_diff(now)));
        let (kind, finding) = if now > not_after {
            (CERTIFICATE_INVALID, format!("expired at {}, {} ago", date(not_after), until(not_after)))
        } else if now < not_before {
            let start = date(not_before);
            let now = date(now);
            (CERTIFICATE_INVALID, format!("is not valid before {start}, and this host's clock shows {now}"))
        } else if now >= not_after - notice {
            (CERTIFICATE_EXPIRING, format!("expires at {}, in {}", date(not_after), until(not_after)))
        } else {
            return None;
        };
        let role = if index == 0 { "TLS" } else { "TLS issuer" };
        Some(
            kind.warn(format!(
                "the API's {role} certificate {subject:?} from {} {finding}",
                self.path.display()
            )),
        )
    }
}

fn date(seconds: i64) -> String {
    Timestamp::from_second(seconds).map_or_else(|_| format!("Unix time {seconds}"), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 60 * 60;

    /// A chain whose certificates are valid between the given days.
    fn chain(periods: &[(i64, i64)]) -> ChainStatus {
        let certificates = periods.iter().enumerate().map(|(index, (from, to))| Validity {
            index,
            subject: format!("CN={index}"),
            not_before: from * DAY,
            not_after: to * DAY,
        });
        ChainStatus { path: "api.crt".into(), certificates: certificates.collect(), reload_error: None }
    }

    #[test]
    fn each_certificate_of_the_chain_is_checked_against_the_clock() {
        let invalid = CERTIFICATE_INVALID.code;
        let expiring = CERTIFICATE_EXPIRING.code;
        for (periods, now, expected) in [
            (&[(0, 365)][..], 335 * DAY - 1, None),
            (&[(0, 365)], 335 * DAY, Some((expiring, "expires at 1971-01-01T00:00:00Z, in 30 d"))),
            (&[(0, 365)], 365 * DAY, Some((expiring, "expires at"))),
            (&[(0, 365)], 365 * DAY + 1, Some((invalid, "expired at 1971-01-01T00:00:00Z, 1 s ago"))),
            (&[(1, 365)], DAY - 1, Some((invalid, "not valid before 1970-01-02T00:00:00Z"))),
            (&[(1, 365)], DAY, None),
            // Short-lived certificates at the time of their automatic renewal, and after it was missed.
            (&[(0, 90)], 61 * DAY, None),
            (&[(0, 1)], DAY * 2 / 3, None),
            (&[(0, 90)], 72 * DAY, Some((expiring, "in 18 d"))),
            (&[(300, 665), (0, 365)], 340 * DAY, Some((expiring, "issuer certificate \"CN=1\""))),
            (&[(300, 665), (0, 365)], 366 * DAY, Some((invalid, "issuer certificate \"CN=1\""))),
        ] {
            match (&chain(periods).warnings(WallTime(now * 1_000))[..], expected) {
                ([], None) => {}
                ([found], Some((code, text))) if found.code == code && found.message.contains(text) => {}
                (found, _) => panic!("{periods:?} at {now}: expected {expected:?}, found {found:?}"),
            }
        }
        assert_eq!(chain(&[(300, 665), (0, 365)]).expiry(), Some(365 * DAY));
    }

    #[test]
    fn bytes_that_are_no_certificate_have_no_dates() {
        let status = ChainStatus::new(Path::new("api.crt"), &[b"\x30\x82\xff\xff"[..].into(), [][..].into()]);
        assert_eq!((status.expiry(), status.warnings(WallTime(0))), (None, Vec::new()));
    }
}
