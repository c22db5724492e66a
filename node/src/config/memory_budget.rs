//! The memory limit: finds its default, divides it among the caches, and detects that it is too low.
//!
//! After fixed shares for the program and for work in progress, the caches get at most half. The rest is for the sync
//! index, which grows with the documents and cannot be evicted.

use std::fs;
use std::path::Path;

use starling_crdt::base::limits::HISTORIES_BYTES_MAX;

use crate::config::{ByteSize, DOCUMENTS_MEMORY_DEFAULT};

const MIB: u64 = 1 << 20;
/// Memory of an idle node without documents.
const PROGRAM_BYTES: u64 = 48 * MIB;
/// Memory of a bulk write in progress: queued requests, one step, the WAL's rows and the allocator's free pages.
const WORK_BYTES: u64 = 40 * MIB;
/// Size of the cache of rendered values: enough for about 90,000 documents of 200 bytes.
const VALUES_BYTES: u64 = 32 * MIB;
/// All caches at their full sizes. Readers take a further eighth of the document cache for older versions.
const CACHES_BYTES: u64 = DOCUMENTS_MEMORY_DEFAULT.bytes() / 8 * 9
    + HISTORIES_BYTES_MAX as u64
    + VALUES_BYTES
    + starling_store::CACHE_BYTES as u64;
/// Smallest size of a cache. Below it, nearly every access would miss.
const CACHE_BYTES_MIN: u64 = 2 * MIB;

/// The limit and the size of each cache, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryBudget {
    /// `u64::MAX` if none is set and the host's memory is unknown.
    pub(crate) limit: u64,
    /// Built documents, for the replica and the readers together.
    pub(crate) documents: usize,
    pub(crate) histories: usize,
    pub(crate) values: usize,
    pub(crate) pages: usize,
}

/// A node's memory needs, which exceed its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) limit: u64,
    pub(crate) index: u64,
    /// The lowest limit that would be enough now.
    pub(crate) needed: u64,
}

impl MemoryBudget {
    /// Divides `limit`, which defaults to the memory of the cgroup or the host. A document cache of other than the default
    /// size keeps its size.
    pub(crate) fn new(limit: Option<ByteSize>, documents: ByteSize) -> Self {
        let limit = limit
            .map(ByteSize::bytes)
            .or_else(|| available(Path::new("/"), crate::process::platform::host_memory))
            .unwrap_or(u64::MAX);
        let caches = CACHES_BYTES.min(limit.saturating_sub(PROGRAM_BYTES + WORK_BYTES) / 2);
        let scaled = |full: u64| (full * caches / CACHES_BYTES).max(CACHE_BYTES_MIN);
        let documents =
            if documents == DOCUMENTS_MEMORY_DEFAULT { scaled(documents.bytes()) } else { documents.bytes() };
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self {
            limit,
            documents: size(documents),
            histories: size(scaled(HISTORIES_BYTES_MAX as u64).max(documents / 4)),
            values: size(scaled(VALUES_BYTES)),
            pages: size(scaled(starling_store::CACHE_BYTES as u64)),
        }
    }

    /// Returns the shortage if the sync index does not fit beside full caches, or the process already exceeds the limit.
    pub(crate) fn shortage(&self, index: u64, resident: Option<u64>) -> Option<Shortage> {
        // A node with few documents has had no bulk writes, and may run under a very low limit.
        let work = WORK_BYTES.min(4 * index);
        let needed = (PROGRAM_BYTES + work + index + index.min(CACHES_BYTES)).max(resident.unwrap_or(0));
        (needed > self.limit).then_some(Shortage { limit: self.limit, index, needed })
    }
}

/// The resident memory of this process, if the system reports it.
pub(crate) fn resident() -> Option<u64> {
    kib_field(Path::new("/proc/self/status"), "VmRSS:")
}

/// The least of the host's memory and the limits of this process's cgroup and its ancestors. `root` is that of the file
/// system. `host` is asked only without `/proc/meminfo`, which some containers adjust to their limit.
fn available(root: &Path, host: impl FnOnce() -> Option<u64>) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut limits = Vec::from_iter(kib_field(&root.join("proc/meminfo"), "MemTotal:").or_else(host));
    for (controllers, group) in groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let (mount, files): (_, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        // A container may see only its own group, at the mount point, which is the last ancestor.
        for directory in Path::new(group).ancestors().map(|group| root.join(mount).join(group)) {
            let read =
                |file: &&str| fs::read_to_string(directory.join(file)).ok()?.trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(read));
        }
    }
    limits.into_iter().min()
}

/// Reads a line such as `MemTotal: 2048 kB`, in bytes.
fn kib_field(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(limit: &str, documents: &str) -> MemoryBudget {
        MemoryBudget::new(limit.parse().ok(), documents.parse().expect("a size"))
    }

    #[test]
    fn caches_shrink_with_the_limit_unless_their_size_is_set() {
        let mib = |budget: MemoryBudget| {
            [budget.documents, budget.histories, budget.values, budget.pages].map(|bytes| bytes >> 20)
        };
        assert_eq!(mib(budget("16TiB", "256MiB")), [256, 64, 32, 8]);
        assert_eq!(mib(budget("480MiB", "256MiB")), [128, 32, 16, 4]);
        assert_eq!(mib(budget("128MiB", "256MiB")), [13, 3, 2, 2]);
        assert_eq!(mib(budget("1", "256MiB")), [2, 2, 2, 2]);
        assert_eq!(mib(budget("480MiB", "1GiB")), [1_024, 256, 16, 4]);
    }

    #[test]
    fn the_advised_limit_ends_a_shortage() {
        let small = budget("128MiB", "256MiB");
        assert_eq!(small.shortage(20 * MIB, Some(128 * MIB)), None);
        assert_eq!(budget("64MiB", "256MiB").shortage(2 * MIB, Some(55 * MIB)), None);
        for (index, resident, needed) in [(21, 90, 130), (1_000, 90, 1_480), (0, 129, 129)] {
            let index = index * MIB;
            let resident = Some(resident * MIB);
            assert_eq!(small.shortage(index, resident).map(|short| short.needed / MIB), Some(needed));
            assert_eq!(budget(&format!("{needed}MiB"), "256MiB").shortage(index, resident), None);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_hosts_memory_is_known_without_proc() {
        let root = tempfile::tempdir().expect("a directory");
        let limit = available(root.path(), crate::process::platform::host_memory);
        assert!(limit.is_some_and(|bytes| (64 * MIB..1 << 50).contains(&bytes)), "{limit:?}");
    }

    #[test]
    fn the_default_is_the_lowest_limit_of_the_host_and_the_cgroups() {
        let host = ("proc/meminfo", "MemFree: 1 kB\nMemTotal:   1000 kB\n");
        let service = ("proc/self/cgroup", "0::/a.slice/b:c.service\n");
        let container = ("proc/self/cgroup", "5:cpu:/x\n4:memory:/docker/1\n0::/\n");
        let unlimited = ("sys/fs/cgroup/a.slice/b:c.service/memory.max", "max\n");
        let cases: [(&[(&str, &str)], _); 6] = [
            (&[], None),
            (&[host, service, unlimited], Some(1_024_000)),
            (&[host, service, unlimited, ("sys/fs/cgroup/a.slice/memory.max", "7\n")], Some(7)),
            (&[host, service, ("sys/fs/cgroup/a.slice/b:c.service/memory.high", "8\n")], Some(8)),
            (&[host, container, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9\n")], Some(9)),
            (
                &[host, container, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n")],
                Some(1_024_000),
            ),
        ];
        for (files, expected) in cases {
            let root = tempfile::tempdir().expect("a directory");
            for (path, text) in files.iter().map(|(path, text)| (root.path().join(path), text)) {
                fs::create_dir_all(path.parent().expect("a parent"))
                    .and_then(|()| fs::write(&path, text))
                    .expect("a file");
            }
            assert_eq!(available(root.path(), || None), expected, "{files:?}");
        }
    }
}
