//! Finds two paths that are one file, on a file system that ignores letter case.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

/// Relative paths, by their spelling in one case.
#[derive(Default)]
pub(crate) struct Spellings(HashMap<String, Vec<String>>);

impl Spellings {
    pub(crate) fn add(&mut self, path: &str) {
        self.0.entry(fold(path)).or_default().push(path.to_owned());
    }

    /// Fails if `path` is the file of another added path, below `root`.
    pub(crate) fn check(&self, root: &Path, path: &str) -> Result<(), String> {
        let mut others = self.0.get(&fold(path)).into_iter().flatten().filter(|other| *other != path);
        match others.find(|other| is_alias(root, path) || is_alias(root, other)) {
            Some(other) => {
                Err(format!("it is the same file as {other}, because the file system ignores letter case"))
            }
            None => Ok(()),
        }
    }
}

fn fold(path: &str) -> String {
    path.to_uppercase()
}

/// Returns true if the path leads to a file, although a directory lists one of its parts in another spelling.
fn is_alias(root: &Path, path: &str) -> bool {
    let mut directory = root.to_owned();
    root.join(path).symlink_metadata().is_ok()
        && path.split('/').any(|part| {
            let is_unlisted = fs::read_dir(&directory)
                .is_ok_and(|entries| entries.flatten().all(|it| it.file_name() != part));
            directory.push(part);
            is_unlisted
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_are_refused_only_if_they_are_one_file() {
        let root = tempfile::tempdir().unwrap();
        let mut spellings = Spellings::default();
        fs::write(root.path().join("AB"), "upper").unwrap();
        spellings.add("AB");
        let ignores_case = root.path().join("ab").exists();
        assert_eq!(spellings.check(root.path(), "ab").is_err(), ignores_case);
        fs::write(root.path().join("ab"), "lower").unwrap();
        spellings.add("ab");
        assert_eq!(spellings.check(root.path(), "ab").is_err(), ignores_case);
        assert_eq!(spellings.check(root.path(), "AB").is_err(), ignores_case);
    }
}
