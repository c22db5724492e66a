//! Reads a directory of any files as a bundle.

use std::cmp::Reverse;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use clap::ValueEnum;

use super::files::is_volume_link;
use super::{Fault, Origin};
use crate::bundle::{BYTES_MAX, Bundle, Content, check_path, is_reserved};

/// Number of files that the error for a large directory names.
const LARGEST_NAMED: usize = 5;

/// The treatment of files and directories whose names start with a dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Hidden {
    /// Deploy them. `starling sync` 0.8.0 cannot read such a bundle.
    Include,
    /// Leave them out.
    Skip,
}

#[derive(Default)]
pub(crate) struct BundleSource {
    pub(crate) bundle: Bundle,
    pub(crate) faults: Vec<Fault>,
    hidden: Option<Hidden>,
    sizes: Vec<(Reverse<u64>, String)>,
    /// Bytes of contents that have been read. Reading stops at the limit.
    read: usize,
}

impl BundleSource {
    pub(crate) fn read(root: &Path, hidden: Option<Hidden>) -> Self {
        let mut source = Self { hidden, ..Self::default() };
        if let Err(error) = source.walk(root, "") {
            source.faults.push(Origin::of(root).fault(error));
        }
        if source.bundle.to_document().to_string().len() > BYTES_MAX {
            source.sizes.sort();
            let largest = source
                .sizes
                .iter()
                .take(LARGEST_NAMED)
                .map(|(size, path)| format!("{path} ({} bytes)", size.0));
            let largest = Vec::from_iter(largest).join(", ");
            source.faults.push(Origin::of(root).fault(format!("too large: more than {BYTES_MAX} bytes once encoded; make several bundles. The largest files: {largest}")));
        }
        source
    }

    fn walk(&mut self, directory: &Path, prefix: &str) -> io::Result<()> {
        let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let added = match (name.starts_with('.'), self.hidden) {
                (false, _) => self.add(directory, prefix, &entry),
                _ if is_reserved(&name) || name == ".DS_Store" => Ok(()),
                (_, Some(Hidden::Skip)) => Ok(()),
                (_, Some(Hidden::Include)) => self.add(directory, prefix, &entry),
                (_, None) => Err(io::Error::other("it is hidden; pass --hidden include or --hidden skip")),
            };
            self.faults.extend(added.err().map(|error| Origin::of(&entry.path()).fault(error)));
        }
        Ok(())
    }

    fn add(&mut self, directory: &Path, prefix: &str, entry: &fs::DirEntry) -> io::Result<()> {
        let name = entry.file_name().into_string().map_err(|_| io::Error::other("the name is not UTF-8"))?;
        let relative = format!("{prefix}{name}");
        check_path(&relative).map_err(io::Error::other)?;
        let path = entry.path();
        let metadata = if is_volume_link(directory, &path) { path.metadata()? } else { entry.metadata()? };
        if metadata.is_dir() {
            let inside = format!("{relative}/");
            self.walk(&path, &inside)?;
            // Others cannot enter it. The root's mode is ignored, because that of a temporary directory is 700.
            if metadata.mode() & 0o001 == 0 {
                let files = self
                    .bundle
                    .0
                    .range_mut(inside.clone()..)
                    .take_while(|(path, _)| path.starts_with(&inside));
                files.for_each(|(_, file)| file.is_private = true);
            }
            Ok(())
        } else if metadata.is_file() {
            self.add_file(&path, relative, &metadata)
        } else if metadata.is_symlink() {
            Err(io::Error::other("a symbolic link is not followed; apply a copy from `cp -rL`"))
        } else {
            Err(io::Error::other("it is not a regular file"))
        }
    }

    fn add_file(&mut self, path: &Path, relative: String, metadata: &Metadata) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.read += File::open(path)?.take((BYTES_MAX - self.read) as u64).read_to_end(&mut bytes)?;
        self.sizes.push((Reverse(metadata.len()), relative.clone()));
        let mode = metadata.mode();
        self.bundle.0.insert(
            relative,
            Content { bytes, is_executable: mode & 0o100 != 0, is_private: mode & 0o004 == 0 },
        );
        Ok(())
    }
}
