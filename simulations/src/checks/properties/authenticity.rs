//! Property 5: only changes with a valid signature from an authorised author are shown.

use ed25519_dalek::{Signature, VerifyingKey};

use super::Finding;
use super::Property;
use crate::checks::oracle::anomaly::Anomaly;
use crate::checks::oracle::chunk::Change;

/// The purpose for which a node stores a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Part of a document's history.
    Work,
    /// One half of a fork proof.
    Proof,
}

/// A stored delta, with the fields that its signature covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The purpose for which it is stored.
    pub taken: Taken,
    /// The node that stores it.
    pub node: usize,
    /// The space.
    pub space: [u8; 32],
    /// The document.
    pub document: String,
    /// The actor.
    pub actor: [u8; 16],
    /// Its last sequence number.
    pub last_seq: u64,
    /// Its last hash.
    pub last_hash: [u8; 32],
    /// The author named in the actor's incarnation.
    pub author: [u8; 32],
    /// The signature.
    pub signature: [u8; 64],
    /// True if the author has write access.
    pub may_write: bool,
    /// True if all changes are by the actor and each depends on the previous one. Only then does a signature on the
    /// last cover them all.
    pub is_chain: bool,
}

/// Returns true if `changes` are consecutive changes by `actor`, each depending on the previous one.
pub fn is_chain(actor: &[u8], changes: &[Change]) -> bool {
    changes.iter().all(|change| change.actor == actor)
        && changes
            .windows(2)
            .all(|pair| pair[1].seq == pair[0].seq + 1 && pair[1].dependencies.contains(&pair[0].hash))
}

/// Checks a stored delta's authorisation, hash chain and signature.
pub fn check(signed: &Signed) -> Option<Finding> {
    let found = |words: String| {
        Some(Finding::at(Property::Authenticity, signed.node, words).in_document(&signed.document))
    };
    let seq = signed.last_seq;
    if !signed.may_write {
        return found(format!("shows change {seq} by {{other}}, which may not write"));
    }
    if !signed.is_chain {
        return found(format!("shows changes up to {seq} by {{other}} that do not form a chain"));
    }
    let number = signed.last_seq.to_be_bytes();
    let fields: [&[u8]; 6] = [
        b"starling/delta",
        &signed.space,
        signed.document.as_bytes(),
        &signed.actor,
        &number,
        &signed.last_hash,
    ];
    let mut bytes = Vec::new();
    for field in fields {
        bytes.extend_from_slice(&(field.len() as u32).to_be_bytes());
        bytes.extend_from_slice(field);
    }
    let Ok(key) = VerifyingKey::from_bytes(&signed.author) else {
        return found(format!("shows change {seq} with an invalid author key"));
    };
    if key.verify_strict(&bytes, &Signature::from_bytes(&signed.signature)).is_ok() {
        return None;
    }
    found(match signed.taken {
        Taken::Work => format!("stored change {seq} as written by {{other}}, which never signed it"),
        Taken::Proof => {
            format!("used change {seq}, which {{other}} never signed, as proof that {{other}} forked")
        }
    })
}

/// Reports that a node accepted a delta with a forged signature, even if it already had the change.
pub fn accepted(node: usize, document: &str, author: usize, seq: u64) -> Finding {
    let words = format!("accepted change {seq} of {{other}} under a signature that {{other}} never made");
    Finding::at(Property::Authenticity, node, words).in_document(document).about(author).since(0)
}

/// Reports a change that no node in the fleet made, honest or hostile.
pub fn foreign(node: usize, wrong: &Anomaly) -> Option<Finding> {
    let Anomaly::Foreign { document } = wrong else { return None };
    Some(
        Finding::at(Property::Authenticity, node, "shows a change that its claimed author never made")
            .in_document(document),
    )
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::{Signer, SigningKey};

    use super::*;

    #[test]
    fn a_forged_or_foreign_change_is_found() {
        let key = SigningKey::from_bytes(&[3; 32]);
        let mut bytes = Vec::new();
        let number = 4_u64.to_be_bytes();
        for field in [&b"starling/delta"[..], &[1; 32], b"d", &[2; 16], &number, &[5; 32]] {
            bytes.extend_from_slice(&(field.len() as u32).to_be_bytes());
            bytes.extend_from_slice(field);
        }
        let signed = Signed {
            taken: Taken::Work,
            node: 0,
            space: [1; 32],
            document: "d".into(),
            actor: [2; 16],
            last_seq: 4,
            last_hash: [5; 32],
            author: key.verifying_key().to_bytes(),
            signature: key.sign(&bytes).to_bytes(),
            may_write: true,
            is_chain: true,
        };
        assert_eq!(check(&signed), None);
        assert!(check(&Signed { is_chain: false, ..signed.clone() }).is_some());
        let proof = Signed { taken: Taken::Proof, signature: [0; 64], ..signed.clone() };
        assert!(check(&proof).is_some_and(|found| found.words.contains("as proof")));
        assert!(check(&Signed { last_seq: 5, ..signed.clone() }).is_some());
        assert!(check(&Signed { may_write: false, ..signed.clone() }).is_some());
        assert!(check(&Signed { signature: [0; 64], ..signed }).is_some());
        let accepted = accepted(3, "d", 1, 7);
        assert_eq!(
            (accepted.property, accepted.node, accepted.other),
            (Property::Authenticity, Some(3), Some(1))
        );
        assert!(foreign(0, &Anomaly::Foreign { document: "d".into() }).is_some());
        assert_eq!(foreign(0, &Anomaly::Shrunk { document: "d".into(), from: 2, to: 1 }), None);
    }

    #[test]
    fn an_inserted_change_breaks_the_chain() {
        let change = |seq: u64, on: u8| Change {
            hash: [seq as u8; 32],
            dependencies: vec![[on; 32]],
            actor: vec![1; 16],
            seq,
            bytes: 100,
        };
        assert!(is_chain(&[1; 16], &[change(3, 2), change(4, 3), change(5, 4)]));
        assert!(!is_chain(&[1; 16], &[change(3, 2), change(4, 9), change(5, 4)]));
        assert!(!is_chain(&[1; 16], &[change(3, 2), change(5, 3)]));
        assert!(!is_chain(&[2; 16], &[change(3, 2)]));
    }
}
