//! Parsers for request bodies: a single-document operation, a batch line, a patch or a whole document.
//!
//! Any input yields an edit or an error. Unknown fields in an operation or batch line are errors, so a misspelt field
//! is not ignored. JSON Patch steps are the exception, as RFC 6902 requires. An edit is checked against the document
//! only when it is applied.

use std::collections::BTreeMap;

use super::edit::Edit;
use super::json::{Json, JsonError};
use super::patch::{Patch, PatchError};
use super::pointer::{Pointer, PointerError};
use crate::base::id::{ChangeHash, DocumentName, IdError};
use crate::base::limits::HEADS_NAMED_MAX;

/// Edit operations available on a single document. Batch lines support more.
const OPERATIONS: [&str; 6] = ["increment", "set", "remove", "insert", "splice", "resolve"];

/// Error in a request body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body is not a JSON value that a document can hold.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The body is not a JSON object describing an operation.
    #[error("expected a JSON object that describes an operation")]
    NotAnObject,
    /// The root of a whole document is not an object.
    #[error("a document is a JSON object at its root")]
    RootNotObject,
    /// A required field is missing.
    #[error("the field {0:?} is missing")]
    Missing(&'static str),
    /// A field has the wrong type or is out of range.
    #[error("the field {member:?} is {wrong}")]
    Member {
        /// Name of the field.
        member: &'static str,
        /// Description of the problem.
        wrong: &'static str,
    },
    /// The operation does not define this field.
    #[error("the field {0:?} is unknown")]
    Unknown(String),
    /// Unknown operation in a batch line.
    #[error("there is no operation {0:?}; there are {known}, put, patch, merge, delete", known = OPERATIONS.join(", "))]
    UnknownLine(String),
    /// Unknown single-document operation.
    #[error("there is no operation {0:?}; there are {known}, revert", known = OPERATIONS.join(", "))]
    UnknownOperation(String),
    /// The heads are not a list of hashes, or there are too many.
    #[error("the field {0:?} is not a list of up to {HEADS_NAMED_MAX} change hashes")]
    Heads(&'static str),
    /// Invalid document name.
    #[error(transparent)]
    Name(IdError),
    /// Invalid JSON Pointer.
    #[error(transparent)]
    Pointer(#[from] PointerError),
    /// Invalid JSON Patch.
    #[error(transparent)]
    Patch(#[from] PatchError),
}

/// A parsed single-document operation.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// An edit.
    Edit(Edit),
    /// Revert to an earlier version, given as heads, hash prefixes or a time. The target is resolved against the
    /// document.
    Revert {
        /// The target version, as given in the request.
        to: String,
    },
}

/// Parses the body of a single-document operation.
///
/// # Errors
/// [`BodyError`].
pub fn operation(body: &[u8]) -> Result<Operation, BodyError> {
    let mut members = Members::of(Json::parse(body)?)?;
    let name = members.text("op")?;
    let operation = match name.as_str() {
        "revert" => Operation::Revert { to: members.text("to")? },
        known if OPERATIONS.contains(&known) => Operation::Edit(members.edit(known)?),
        _ => return Err(BodyError::UnknownOperation(name)),
    };
    members.reject_unknown()?;
    Ok(operation)
}

/// Parses one line of a batch. If the document name can be read, it is returned even on error, for use in the response.
pub fn batch_line(line: &[u8]) -> (Option<String>, Result<(DocumentName, Edit), BodyError>) {
    let mut named = None;
    let read = Json::parse(line).map_err(BodyError::from).and_then(Members::of).and_then(|mut members| {
        let name = members.text("doc")?;
        named = Some(name.clone());
        let document = DocumentName::new(name).map_err(BodyError::Name)?;
        let operation = members.text("op")?;
        let edit = members.edit(&operation)?;
        members.reject_unknown()?;
        Ok((document, edit))
    });
    (named, read)
}

/// One write of a transaction.
#[derive(Debug)]
pub struct TransactionLine {
    /// The document.
    pub document: DocumentName,
    /// The edit.
    pub edit: Edit,
    /// The heads that the document must have.
    pub if_heads: Option<Vec<ChangeHash>>,
    /// True if the document must not exist.
    pub if_absent: bool,
}

impl TransactionLine {
    /// Parses a batch line that may have conditions, but no base.
    pub fn parse(line: &[u8]) -> Result<Self, BodyError> {
        let mut members = Members::of(Json::parse(line)?)?;
        let document = DocumentName::new(members.text("doc")?).map_err(BodyError::Name)?;
        if members.0.contains_key("base") {
            return Err(BodyError::Member {
                member: "base",
                wrong: "not valid in a transaction; use if_heads",
            });
        }
        let if_heads = members.heads("if_heads")?;
        let Json::Bool(if_absent) = members.0.remove("if_absent").unwrap_or(Json::Bool(false)) else {
            return Err(BodyError::Member { member: "if_absent", wrong: "neither true nor false" });
        };
        let operation = members.text("op")?;
        let edit = members.edit(&operation)?;
        members.reject_unknown()?;
        Ok(Self { document, edit, if_heads, if_absent })
    }
}

/// Parses a whole document.
///
/// # Errors
/// [`BodyError::Json`] and [`BodyError::RootNotObject`].
pub fn whole_document(body: &[u8]) -> Result<Json, BodyError> {
    object(Json::parse(body)?)
}

/// Parses a JSON Patch.
///
/// # Errors
/// [`BodyError::Json`] and [`BodyError::Patch`].
pub fn json_patch(body: &[u8]) -> Result<Edit, BodyError> {
    Ok(Edit::Patch(Patch::of(Json::parse(body)?)?))
}

/// Parses a JSON Merge Patch for a whole document, whose root must remain an object.
///
/// # Errors
/// [`BodyError::Json`] and [`BodyError::RootNotObject`].
pub fn merge_patch(body: &[u8]) -> Result<Edit, BodyError> {
    merge(Json::parse(body)?)
}

fn object(value: Json) -> Result<Json, BodyError> {
    if matches!(value, Json::Map(_)) { Ok(value) } else { Err(BodyError::RootNotObject) }
}

fn merge(patch: Json) -> Result<Edit, BodyError> {
    Ok(Edit::Merge { pointer: Pointer::root(), patch: object(patch)? })
}

/// Fields of an operation object. Each is removed as it is read, so any that remain are unknown.
struct Members(BTreeMap<String, Json>);

impl Members {
    fn of(value: Json) -> Result<Self, BodyError> {
        match value {
            Json::Map(members) => Ok(Self(members)),
            _ => Err(BodyError::NotAnObject),
        }
    }

    fn value(&mut self, member: &'static str) -> Result<Json, BodyError> {
        self.0.remove(member).ok_or(BodyError::Missing(member))
    }

    fn text(&mut self, member: &'static str) -> Result<String, BodyError> {
        match self.value(member)? {
            Json::String(text) => Ok(text),
            _ => Err(BodyError::Member { member, wrong: "not a string" }),
        }
    }

    fn integer(&mut self, member: &'static str) -> Result<i64, BodyError> {
        match self.value(member)? {
            Json::Integer(number) => Ok(number),
            _ => Err(BodyError::Member { member, wrong: "not a whole number of 64 bits" }),
        }
    }

    fn count(&mut self, member: &'static str) -> Result<usize, BodyError> {
        let number = self.integer(member)?;
        usize::try_from(number).map_err(|_| BodyError::Member { member, wrong: "negative" })
    }

    fn pointer(&mut self) -> Result<Pointer, BodyError> {
        Ok(self.text("pointer")?.parse()?)
    }

    /// Reads a list of hashes, sorted and deduplicated. `None` if the field is absent.
    fn heads(&mut self, member: &'static str) -> Result<Option<Vec<ChangeHash>>, BodyError> {
        let items = match self.0.remove(member) {
            None => return Ok(None),
            Some(Json::List(items)) if items.len() <= HEADS_NAMED_MAX => items,
            Some(_) => return Err(BodyError::Heads(member)),
        };
        let hash = |item: &Json| match item {
            Json::String(text) => text.trim().parse::<ChangeHash>().ok(),
            _ => None,
        };
        let heads: Option<Vec<ChangeHash>> = items.iter().map(hash).collect();
        let mut heads = heads.ok_or(BodyError::Heads(member))?;
        heads.sort_unstable();
        heads.dedup();
        Ok(Some(heads))
    }

    /// Rejects any field that was not read, such as a misspelt one.
    fn reject_unknown(self) -> Result<(), BodyError> {
        self.0.into_keys().next().map_or(Ok(()), |member| Err(BodyError::Unknown(member)))
    }

    /// Builds the edit for the named operation.
    fn edit(&mut self, operation: &str) -> Result<Edit, BodyError> {
        Ok(match operation {
            "increment" => Edit::Increment { pointer: self.pointer()?, by: self.integer("by")? },
            "set" => Edit::Set { pointer: self.pointer()?, value: self.value("value")? },
            "remove" => Edit::Unset { pointer: self.pointer()? },
            "insert" => Edit::Insert { pointer: self.pointer()?, value: self.value("value")? },
            "splice" => self.splice()?,
            "patch" => Edit::Patch(Patch::of(self.value("patch")?)?),
            "merge" => merge(self.value("patch")?)?,
            "put" => Edit::Put { value: object(self.value("value")?)?, base: self.heads("base")? },
            "resolve" => Edit::Resolve { pointer: self.pointer()?, value: self.0.remove("value") },
            "delete" => Edit::Remove,
            other => return Err(BodyError::UnknownLine(other.to_owned())),
        })
    }

    fn splice(&mut self) -> Result<Edit, BodyError> {
        let insert = if self.0.contains_key("insert") { self.text("insert")? } else { String::new() };
        let delete = if self.0.contains_key("delete") { self.count("delete")? } else { 0 };
        Ok(Edit::Splice { pointer: self.pointer()?, at: self.count("at")?, delete, insert })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Pointer {
        text.parse().unwrap()
    }

    /// Parses a batch line made of a document name and `members`.
    fn line(members: &str) -> Result<Edit, BodyError> {
        batch_line(format!(r#"{{"doc":"d",{members}}}"#).as_bytes()).1.map(|(_, edit)| edit)
    }

    #[test]
    fn batch_lines_parse_to_edits() {
        let base = format!(r#""op":"put","value":{{}},"base":["{0}"," {0}"]"#, "Ab".repeat(32));
        let empty = Json::Map(BTreeMap::new());
        let merge = Edit::Merge { pointer: Pointer::root(), patch: Json::parse(r#"{"a":null}"#).unwrap() };
        let splice = Edit::Splice { pointer: at("/t"), at: 2, delete: 0, insert: "é".into() };
        for (members, edit) in [
            (r#""op":"increment","pointer":"/n","by":-2"#, Edit::Increment { pointer: at("/n"), by: -2 }),
            (r#""op":"delete""#, Edit::Remove),
            (
                r#""op":"set","pointer":"","value":{"$counter":3}"#,
                Edit::Set { pointer: Pointer::root(), value: Json::Counter(3) },
            ),
            (r#""op":"remove","pointer":"/l/0""#, Edit::Unset { pointer: at("/l/0") }),
            (
                r#""op":"insert","pointer":"/l/-","value":[]"#,
                Edit::Insert { pointer: at("/l/-"), value: Json::List(Vec::new()) },
            ),
            (r#""op":"splice","pointer":"/t","at":2,"insert":"é""#, splice),
            (r#""op":"merge","patch":{"a":null}"#, merge),
            (r#""op":"patch","patch":[]"#, Edit::Patch(Patch::default())),
            (base.as_str(), Edit::Put { value: empty, base: Some(vec![ChangeHash([0xab; 32])]) }),
            (r#""op":"resolve","pointer":"/x""#, Edit::Resolve { pointer: at("/x"), value: None }),
        ] {
            assert_eq!(line(members), Ok(edit), "{members}");
        }
    }

    #[test]
    fn errors_describe_the_problem() {
        let many = format!(r#""op":"put","value":{{}},"base":[{}]"#, vec!["\"a\""; 1_025].join(","));
        for (members, words) in [
            (r#""pointer":"/n""#, "the field \"op\" is missing"),
            (r#""op":7"#, "the field \"op\" is not a string"),
            (r#""op":"explode""#, "there is no operation \"explode\""),
            (r#""op":"revert","to":"x""#, "there is no operation \"revert\""),
            (r#""op":"increment","pointer":"/n","by":1.5"#, "\"by\" is not a whole number of 64 bits"),
            (r#""op":"increment","pointer":"n","by":1"#, "pointer"),
            (r#""op":"delete","doc2":"x""#, "the field \"doc2\" is unknown"),
            (r#""op":"splice","pointer":"/t""#, "the field \"at\" is missing"),
            (r#""op":"splice","pointer":"/t","at":-1"#, "the field \"at\" is negative"),
            (r#""op":"splice","pointer":"/t","at":0,"insert":1"#, "\"insert\" is not a string"),
            (r#""op":"insert","pointer":"/l/0""#, "the field \"value\" is missing"),
            (r#""op":"patch","patch":{}"#, "array of operations"),
            (r#""op":"merge","patch":[]"#, "JSON object at its root"),
            (r#""op":"put","value":[]"#, "JSON object at its root"),
            (r#""op":"put","value":{},"base":["zz"]"#, "the field \"base\" is not a list of up to"),
            (r#""op":"put","value":{},"base":"zz""#, "the field \"base\" is not a list of up to"),
            (many.as_str(), "the field \"base\" is not a list of up to"),
        ] {
            let message = line(members).expect_err(members).to_string();
            assert!(message.contains(words), "{members}: {message}");
        }
        let (name, read) = batch_line(br#"{"doc":"a//b","op":"delete"}"#);
        assert_eq!(name.as_deref(), Some("a//b"));
        assert!(matches!(read, Err(BodyError::Name(_))));
        assert_eq!(batch_line(b"[]"), (None, Err(BodyError::NotAnObject)));
        assert!(matches!(batch_line(b"{"), (None, Err(BodyError::Json(_)))));
    }

    #[test]
    fn operations_support_revert_but_not_batch_only_edits() {
        let revert = operation(br#"{"op":"revert","to":"yesterday"}"#);
        assert_eq!(revert, Ok(Operation::Revert { to: "yesterday".into() }));
        let unset = operation(br#"{"op":"remove","pointer":"/a"}"#);
        assert_eq!(unset, Ok(Operation::Edit(Edit::Unset { pointer: at("/a") })));
        for beyond in [r#"{"op":"delete"}"#, r#"{"op":"put","value":{}}"#, r#"{"op":"merge","patch":{}}"#] {
            let message = operation(beyond.as_bytes()).expect_err(beyond).to_string();
            assert!(
                message.ends_with("increment, set, remove, insert, splice, resolve, revert"),
                "{message}"
            );
        }
        assert_eq!(operation(br#"{"op":"revert","to":"x","at":1}"#), Err(BodyError::Unknown("at".into())));
    }
}
