//! Parses request headers and parameters into the core's types: heads, preconditions, request IDs and annotations.
//!
//! It also maps the errors of a request body to API problems.

use axum::http::{HeaderName, header, request::Parts};
use starling_api::{
    Code, Problem,
    document::{IDEMPOTENCY_HEADER, WriteQuery},
};
use starling_crdt::base::id::ChangeHash;
use starling_crdt::base::limits::REQUEST_ID_BYTES_MAX;
use starling_crdt::document::body::BodyError;
use starling_crdt::document::{Annotation, JsonErrorKind, PatchError};
use starling_crdt::replica::{Condition, EntityTag};

use super::answer::{header_list, header_text};
use crate::service::{ServiceError, refused};

/// Hex digits of an entity tag.
const TAG_HEX_LENGTH: usize = 32;

/// Parses and sorts comma-separated heads. Returns `None` if the text is absent.
pub(super) fn heads(text: Option<&str>) -> Result<Option<Vec<ChangeHash>>, ServiceError> {
    let Some(text) = text else { return Ok(None) };
    let heads: starling_api::Heads =
        text.parse().map_err(|error: starling_api::HeadsError| refused(Code::BadHeads, error.to_string()))?;
    let parsed = heads.hashes().iter().map(|hash| hash.parse()).collect::<Result<_, _>>();
    parsed
        .map(Some)
        .map_err(|error: starling_crdt::base::id::IdError| refused(Code::BadHeads, error.to_string()))
}

/// Converts a body error to a problem.
pub(super) fn wrong_body(error: BodyError) -> ServiceError {
    let code = match &error {
        BodyError::Json(error) => json_code(&error.kind),
        BodyError::RootNotObject => {
            return Problem::new(Code::RootNotObject, error.to_string())
                .with_hint("wrap the value in an object, such as {\"value\": …}")
                .into();
        }
        BodyError::Heads(_) => Code::BadHeads,
        BodyError::Name(_) => Code::BadDocumentName,
        BodyError::Pointer(_) | BodyError::Patch(PatchError::Pointer { .. }) => Code::BadPointer,
        BodyError::Patch(PatchError::TooManySteps(_)) => Code::ChangeTooLarge,
        BodyError::Patch(_) => Code::BadPatch,
        BodyError::NotAnObject
        | BodyError::Missing(_)
        | BodyError::Member { .. }
        | BodyError::Unknown(_)
        | BodyError::UnknownLine(_)
        | BodyError::UnknownOperation(_) => Code::BadRequest,
    };
    refused(code, error.to_string())
}

fn json_code(kind: &JsonErrorKind) -> Code {
    match kind {
        JsonErrorKind::End | JsonErrorKind::Expected(_) | JsonErrorKind::NotUtf8 | JsonErrorKind::Escape => {
            Code::BadJson
        }
        JsonErrorKind::TooDeep => Code::DocumentTooDeep,
        JsonErrorKind::IntegerTooLarge(_)
        | JsonErrorKind::FloatTooLarge(_)
        | JsonErrorKind::DuplicateMember(_)
        | JsonErrorKind::Form(_) => Code::BadValue,
    }
}

/// Rejects `base`, which applies only to a put of a whole document.
pub(super) fn without_base(query: &WriteQuery) -> Result<(), ServiceError> {
    match query.base {
        None => Ok(()),
        Some(_) => Err(refused(
            Code::BadRequest,
            "base is only valid with PUT; use if_heads for a conditional write",
        )),
    }
}

/// Parses a write's precondition from If-Match, If-None-Match and `if_heads`.
pub(super) fn condition(parts: &Parts, query: &WriteQuery) -> Result<Condition, ServiceError> {
    let mut condition = Condition { heads: heads(query.if_heads.as_deref())?, ..Condition::default() };
    match header_list(parts, &header::IF_MATCH)?.as_deref().map(str::trim) {
        None => {}
        Some("*") => condition.present = true,
        Some(tags) => condition.tags = Some(strong_tags(tags)),
    }
    match header_list(parts, &header::IF_NONE_MATCH)?.as_deref().map(str::trim) {
        None => {}
        Some("*") => condition.absent = true,
        Some(_) => {
            let detail = "a write only supports If-None-Match: * (the document must not exist)";
            return Err(refused(Code::BadRequest, detail));
        }
    }
    Ok(condition)
}

/// Parses the tags of an If-Match header, skipping weak and foreign ones, which never match.
fn strong_tags(text: &str) -> Vec<EntityTag> {
    text.split(',').filter_map(|tag| tag_of(tag.trim())).collect()
}

/// Returns true if If-Match is absent or matches `tag`, by strong comparison (RFC 9110, 13.1.1).
pub(super) fn if_match_passes(parts: &Parts, tag: EntityTag) -> Result<bool, ServiceError> {
    let Some(text) = header_list(parts, &header::IF_MATCH)? else { return Ok(true) };
    Ok(text.trim() == "*" || strong_tags(&text).contains(&tag))
}

/// Returns true if If-None-Match is `*` or contains `tag`, by weak comparison (RFC 9110, 13.1.2).
pub(super) fn if_none_match_matches(parts: &Parts, tag: EntityTag) -> Result<bool, ServiceError> {
    let Some(text) = header_list(parts, &header::IF_NONE_MATCH)? else { return Ok(false) };
    let names = |part: &str| tag_of(part.strip_prefix("W/").unwrap_or(part)) == Some(tag);
    Ok(text.trim() == "*" || text.split(',').map(str::trim).any(names))
}

fn tag_of(quoted: &str) -> Option<EntityTag> {
    let text = quoted.strip_prefix('"')?.strip_suffix('"')?;
    if text.len() != TAG_HEX_LENGTH || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(|number| EntityTag(number.to_be_bytes()))
}

/// Returns the `Idempotency-Key`, which makes a write safe to resend.
pub(super) fn request_id(parts: &Parts) -> Result<Option<String>, ServiceError> {
    let id = header_text(parts, &HeaderName::from_static(IDEMPOTENCY_HEADER))?;
    match id {
        Some(id) if id.is_empty() || id.len() > REQUEST_ID_BYTES_MAX => {
            let detail =
                format!("Idempotency-Key must be 1 to {REQUEST_ID_BYTES_MAX} bytes, not {}", id.len());
            Err(refused(Code::BadRequest, detail))
        }
        id => Ok(id),
    }
}

/// Parses the `message` and `unit` of a write.
pub(super) fn annotation(message: Option<String>, unit: Option<String>) -> Result<Annotation, ServiceError> {
    let with_message = message.iter().try_fold(Annotation::default(), |built, text| built.with_message(text));
    let built = with_message.and_then(|built| unit.iter().try_fold(built, |built, id| built.with_unit(id)));
    built.map_err(|error| refused(Code::BadRequest, error.to_string()))
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use starling_crdt::document::body;

    use super::*;

    fn code<T>(outcome: Result<T, ServiceError>) -> Option<Code> {
        outcome.err().map(|refused| refused.0.code)
    }

    fn parts(headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(Request::put("/"), |request, (name, value)| request.header(*name, *value));
        request.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn invalid_documents_have_stable_codes() {
        let put = |body: &[u8]| code(body::whole_document(body).map_err(wrong_body));
        let cases: [(&str, Option<Code>); 9] = [
            ("{\"a\": 1}", None),
            ("{\"a\": ", Some(Code::BadJson)),
            ("{'a': 1}", Some(Code::BadJson)),
            ("\u{feff}{}", Some(Code::BadJson)),
            ("{\"a\": 18446744073709551616}", Some(Code::BadValue)),
            ("{\"a\": 1, \"a\": 2}", Some(Code::BadValue)),
            ("{\"a\": {\"$time\": \"noon\"}}", Some(Code::BadValue)),
            ("[1]", Some(Code::RootNotObject)),
            ("{\"$counter\": 1}", Some(Code::RootNotObject)),
        ];
        for (text, expected) in cases {
            assert_eq!(put(text.as_bytes()), expected, "{text}");
        }
        let deep = format!("{}1{}", "[".repeat(100), "]".repeat(100));
        assert_eq!(put(deep.as_bytes()), Some(Code::DocumentTooDeep));
        assert_eq!(put(b"\"\xff\""), Some(Code::BadJson));
    }

    #[test]
    fn invalid_lines_and_operations_have_stable_codes() {
        for (members, expected) in [
            (r#""op":"delete""#, None),
            (r#""pointer":"/n""#, Some(Code::BadRequest)),
            (r#""op":"explode""#, Some(Code::BadRequest)),
            (r#""op":"increment","pointer":"/n","by":1.5"#, Some(Code::BadRequest)),
            (r#""op":"increment","pointer":"n","by":1"#, Some(Code::BadPointer)),
            (r#""op":"delete","doc2":"x""#, Some(Code::BadRequest)),
            (r#""op":"splice","pointer":"/t","at":-1"#, Some(Code::BadRequest)),
            (r#""op":"patch","patch":{}"#, Some(Code::BadPatch)),
            (r#""op":"patch","patch":[{"op":"remove","path":"x"}]"#, Some(Code::BadPointer)),
            (r#""op":"merge","patch":[]"#, Some(Code::RootNotObject)),
            (r#""op":"put","value":{},"base":["zz"]"#, Some(Code::BadHeads)),
        ] {
            let line = format!(r#"{{"doc":"d",{members}}}"#);
            let (_, read) = body::batch_line(line.as_bytes());
            assert_eq!(code(read.map_err(wrong_body)), expected, "{members}");
        }
        let (_, read) = body::batch_line(br#"{"doc":"a//b","op":"delete"}"#);
        assert_eq!(code(read.map_err(wrong_body)), Some(Code::BadDocumentName));
        let many = format!("[{}]", vec![r#"{"op":"remove","path":"/a"}"#; 10_001].join(","));
        assert_eq!(code(body::json_patch(many.as_bytes()).map_err(wrong_body)), Some(Code::ChangeTooLarge));
        let beyond = body::operation(br#"{"op":"delete"}"#);
        assert_eq!(code(beyond.map_err(wrong_body)), Some(Code::BadRequest));
    }

    #[test]
    fn conditions_come_from_headers_and_query() {
        let tag = "0f".repeat(16);
        let foreign = format!("\"{tag}\", W/\"{tag}\", \"x\", nonsense");
        let query = WriteQuery { if_heads: Some("ab".repeat(32)), ..WriteQuery::default() };
        let read = condition(&parts(&[("if-match", &foreign), ("if-none-match", "*")]), &query)
            .expect("a condition");
        assert_eq!(read.tags, Some(vec![EntityTag([0x0f; 16])]));
        assert_eq!(read.heads, Some(vec![ChangeHash([0xab; 32])]));
        assert!(read.absent && !read.present);

        let none = WriteQuery::default();
        assert_eq!(condition(&parts(&[]), &none).expect("a condition"), Condition::default());
        let foreign_only = condition(&parts(&[("if-match", "\"x\"")]), &none).expect("a condition");
        assert_eq!(foreign_only.tags, Some(Vec::new()), "a tag that is not ours matches nothing");
        assert!(condition(&parts(&[("if-match", "*")]), &none).expect("a condition").present);
        assert_eq!(code(condition(&parts(&[("if-none-match", &foreign)]), &none)), Some(Code::BadRequest));
        let twice = parts(&[("if-match", "\"x\""), ("if-match", &foreign)]);
        let read = condition(&twice, &none).expect("a condition");
        assert_eq!(read.tags, Some(vec![EntityTag([0x0f; 16])]), "lines of a list are one");
        let bad = WriteQuery { if_heads: Some("zz".into()), ..none };
        assert_eq!(code(condition(&parts(&[]), &bad)), Some(Code::BadHeads));
    }

    #[test]
    fn a_tag_is_found_among_those_of_if_none_match() {
        let tag = EntityTag([7; 16]);
        let named =
            |text: &str| if_none_match_matches(&parts(&[("if-none-match", text)]), tag).expect("readable");
        assert!(named(&format!("\"x\", W/\"{tag}\"")) && named(&format!("\"{tag}\"")) && named("*"));
        assert!(!named("\"x\"") && !named(&tag.to_string()) && !named(""));
        assert!(!if_none_match_matches(&parts(&[]), tag).expect("readable"));
        let passes = |text: &str| if_match_passes(&parts(&[("if-match", text)]), tag).expect("readable");
        assert!(passes(&format!("\"x\", \"{tag}\"")) && passes("*"));
        assert!(!passes(&format!("W/\"{tag}\"")) && !passes("\"x\""));
        assert!(if_match_passes(&parts(&[]), tag).expect("readable"));
    }

    #[test]
    fn a_request_id_is_neither_empty_nor_long() {
        let id = |text: &str| request_id(&parts(&[("idempotency-key", text)]));
        assert_eq!(id("once").expect("an id").as_deref(), Some("once"));
        assert_eq!(code(id("")), Some(Code::BadRequest));
        assert_eq!(code(id(&"x".repeat(REQUEST_ID_BYTES_MAX + 1))), Some(Code::BadRequest));
        assert_eq!(request_id(&parts(&[])).expect("absent"), None);
    }
}
