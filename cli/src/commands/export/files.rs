//! The directory output of `starling export`: writes each document as a file.
//!
//! Two documents never share a file. No document name or symbolic link can cause a write outside the directory. Each
//! file is replaced atomically.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, mkdirat, openat};
use rustix::io::Errno;

use crate::bundle::Content;
use crate::copies::spelling::Spellings;
use crate::import::EXPORT_MARKER;
use crate::paths::components;
use crate::replace::replace_file;
use crate::terminal::failure::Failure;

/// Prefix of temporary files. No document's file name starts with it.
const PART_PREFIX: &str = ".starling-";

/// The directory exported to.
pub(super) struct Directory {
    at: OwnedFd,
    path: PathBuf,
    shown: String,
    written: Spellings,
}

impl Directory {
    /// Opens the directory, or creates it, and marks it as an export.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let shown = path.display().to_string();
        std::fs::create_dir_all(path).map_err(|error| {
            Failure::failed(format!("cannot create the directory {shown}")).caused_by(&error)
        })?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let at = openat(CWD, path, flags, Mode::empty()).map_err(|error| failed(&shown, error))?;
        match mkdirat(&at, EXPORT_MARKER, Mode::from_raw_mode(0o777)) {
            Ok(()) | Err(Errno::EXIST) => {
                Ok(Self { at, path: path.to_owned(), shown, written: Spellings::default() })
            }
            Err(error) => Err(failed(&shown, error)),
        }
    }

    /// Writes one document's file and returns its path for display.
    pub(super) fn write(
        &mut self,
        document: &str,
        extension: &str,
        content: &Content,
    ) -> Result<String, Failure> {
        let components = components(document, extension);
        let relative = components.join("/");
        let shown = format!("{}/{relative}", self.shown.trim_end_matches('/'));
        self.written.check(&self.path, &relative).map_err(|why| {
            Failure::failed(format!("cannot write {shown}"))
                .because(why)
                .next("export to one file, without --dir")
        })?;
        self.written.add(&relative);
        self.write_at(&components, content).map_err(|error| {
            let failure = failed(&shown, error);
            match error {
                Errno::LOOP | Errno::NOTDIR => {
                    failure.because("a link or a file is in the way, and links are not followed")
                }
                _ => failure,
            }
        })?;
        Ok(shown)
    }

    fn write_at(&self, components: &[String], content: &Content) -> Result<(), Errno> {
        let Some((file, directories)) = components.split_last() else {
            return Err(Errno::INVAL);
        };
        let mut at =
            self.at.try_clone().map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        let inner = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        for directory in directories {
            match mkdirat(&at, directory.as_str(), Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error),
            }
            at = openat(&at, directory.as_str(), inner, Mode::empty())?;
        }
        let part = format!("{PART_PREFIX}{}", std::process::id());
        let mode = Mode::from_raw_mode(if content.is_private { 0o600 } else { 0o666 });
        replace_file(&at, (part.as_ref(), file.as_ref()), mode, |file| file.write_all(&content.bytes))
            .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    }
}

fn failed(path: &str, error: Errno) -> Failure {
    Failure::failed(format!("cannot write {path}")).caused_by(&std::io::Error::from(error))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn path(name: &str) -> String {
        components(name, "json").join("/")
    }

    #[test]
    fn names_become_paths_that_stay_inside() {
        for (name, expected) in [
            ("config/web", "config/web.json"),
            ("a.b-c", "a.b-c.json"),
            (".", "%2E.json"),
            ("..", "%2E..json"),
            ("../../etc/passwd", "%2E./%2E./etc/passwd.json"),
            ("a/../b", "a/%2E./b.json"),
            ("-rf", "%2Drf.json"),
            ("a b\\c:*", "a%20b%5Cc%3A%2A.json"),
            ("a%2Eb", "a%252Eb.json"),
            ("größe", "größe.json"),
            ("a.json/b", "a%2Ejson/b.json"),
            ("\u{202e}x", "%E2%80%AEx.json"),
        ] {
            assert_eq!(path(name), expected, "{name}");
        }
    }

    #[test]
    fn no_two_names_share_a_path_and_none_is_too_long() {
        let long = "x".repeat(512);
        let wide = "é/".repeat(170) + "é";
        let dots = format!("{}../{}/x", &long[..200], &long[..200]);
        let hidden = format!("{}.", &long[..200]);
        let names = [
            "a",
            "a/b",
            "a.json",
            "a.json/b",
            "a%2Ejson/b",
            "a%2Ejson",
            "A",
            "%",
            "%25",
            ".",
            "..",
            "%2E",
            "-",
            "%2D",
            &long,
            &long[..511],
            &long[..200],
            &long[..201],
            &wide,
            &dots,
            &hidden,
            "é",
        ];
        let mut seen = BTreeMap::new();
        for name in names {
            let components = components(name, "json");
            for component in &components {
                assert!(
                    component.len() <= 255 && !component.is_empty() && !component.starts_with('.'),
                    "{component}"
                );
            }
            assert_eq!(seen.insert(components.join("/"), name), None, "{name}");
        }
        // No file's path is also a directory of another file.
        for file in seen.keys() {
            assert!(!seen.keys().any(|other| other.starts_with(&format!("{file}/"))), "{file}");
        }
    }

    #[test]
    fn files_are_replaced_whole_and_links_are_not_followed() {
        let inside = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let mut directory = Directory::open(&inside.path().join("new/deep")).unwrap();
        let root = inside.path().join("new/deep");
        for text in ["first", "2nd"] {
            let written = directory.write("a/b", "json", &text.to_owned().into()).unwrap();
            assert_eq!(fs::read_to_string(written).unwrap(), text);
        }
        // A file does not replace a directory.
        fs::create_dir(root.join("a/c.json")).unwrap();
        assert!(directory.write("a/c", "json", &"x".to_owned().into()).is_err());
        assert_eq!(fs::read_dir(root.join("a")).unwrap().count(), 2, "nothing else is left there");

        symlink(outside.path(), root.join("link")).unwrap();
        assert!(directory.write("link/c", "json", &"x".to_owned().into()).is_err());
        let victim = outside.path().join("victim");
        fs::write(&victim, "kept").unwrap();
        symlink(&victim, root.join("d.json")).unwrap();
        directory.write("d", "json", &"x".to_owned().into()).unwrap();
        assert_eq!(fs::read_to_string(&victim).unwrap(), "kept");
        assert_eq!(fs::read_to_string(root.join("d.json")).unwrap(), "x");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    }
}
