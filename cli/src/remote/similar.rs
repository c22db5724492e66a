//! "Did you mean" hints: suggests an existing document for a mistyped name.

use starling_api::command::suggest;
use starling_api::document::ListQuery;
use starling_api::{Client, ClientError, Code};

use crate::terminal::failure::Failure;

/// Most names of one folder that are compared.
const NAMES_MAX: u32 = 1_000;
/// Shorter names are all alike.
const CHARS_MIN: usize = 3;

/// Another document in the same folder, whose name differs by one slip.
pub(crate) async fn name(client: &Client, space: &str, doc: &str) -> Option<String> {
    let folder = &doc[..doc.rfind('/').map_or(0, |slash| slash + 1)];
    names(client, space, folder, NAMES_MAX)
        .await
        .into_iter()
        .find(|other| is_slip(&doc[folder.len()..], &other[folder.len()..]))
}

/// Adds a next step to the failure to find a document.
pub(crate) async fn explain(error: ClientError, client: &Client, space: &str, doc: &str) -> Failure {
    let is_lookup = error.problem().is_some_and(|problem| match problem.code {
        Code::UnknownDocument => problem.hint.is_none(),
        Code::BadDocumentName => doc.ends_with('/'),
        _ => false,
    });
    if !is_lookup {
        return error.into();
    }
    let next = if !names(client, space, doc, 1).await.is_empty() {
        format!("other names start with this; `{}` lists them", suggest("ls").operand(doc))
    } else if let Some(other) = name(client, space, doc).await {
        format!("did you mean {other}?")
    } else {
        "`starling ls` lists the documents".to_owned()
    };
    Failure::from(error).next(next)
}

/// A guess is not worth a failure, so an error gives no names.
async fn names(client: &Client, space: &str, prefix: &str, limit: u32) -> Vec<String> {
    let query = ListQuery { prefix: Some(prefix.to_owned()), limit: Some(limit), ..ListQuery::default() };
    let items = client.documents(space, &query).await.map(|page| page.items).unwrap_or_default();
    items.into_iter().map(|item| item.name).filter(|name| name.starts_with(prefix)).collect()
}

/// Names that differ in their digits are usually a series.
fn is_slip(typed: &str, other: &str) -> bool {
    let digits = |name: &str| name.replace(|c: char| !c.is_ascii_digit(), "");
    typed.chars().count() >= CHARS_MIN
        && digits(typed) == digits(other)
        && strsim::osa_distance(typed, other) == 1
}

#[cfg(test)]
mod tests {
    use super::is_slip;

    #[test]
    fn a_slip_is_one_edit_outside_the_digits() {
        for (typed, other, expected) in [
            ("wbe", "web", true),
            ("webs", "web", true),
            ("web", "web", false),
            ("web-1", "web-2", false),
            ("a", "b", false),
        ] {
            assert_eq!(is_slip(typed, other), expected, "{typed} {other}");
        }
    }
}
