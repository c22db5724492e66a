//! Sets the mode, owner and ACL of the files that `starling sync` writes.
//!
//! Whatever `--mode` and `--owner` leave open is kept from the file that is replaced.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

use rustix::fs::{Stat, XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};

const ACL: &[u8] = b"system.posix_acl_access";
/// Linux's limit on an extended attribute, and on the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;

/// The settings of `--mode` and `--owner`. Whatever they leave open is kept from the old file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Access {
    pub(super) mode: Option<u32>,
    pub(super) owner: Owner,
    /// Decides the execute bits of a bundle's file.
    pub(super) is_executable: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Owner {
    user: Option<u32>,
    group: Option<u32>,
}

pub(super) fn mode(text: &str) -> Result<u32, String> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o777)
        .ok_or_else(|| "give an octal mode, such as 640".to_owned())
}

/// Parses `USER`, `USER:GROUP` or `:GROUP`.
pub(super) fn owner(text: &str) -> Result<Owner, String> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    Ok(Owner { user: id(user, "/etc/passwd")?, group: id(group, "/etc/group")? })
}

/// Resolves a number, or a name in a file of `name:password:number` lines.
fn id(name: &str, file: &str) -> Result<Option<u32>, String> {
    if name.is_empty() {
        return Ok(None);
    }
    let listed = || {
        let text = fs::read_to_string(file).ok()?;
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split(':').nth(1)?.parse().ok())
    };
    name.parse()
        .ok()
        .or_else(listed)
        .map(Some)
        .ok_or_else(|| format!("{file} has no {name}; give its number"))
}

/// Lets those who may read a file execute it, or nobody.
pub(super) fn with_execute_bits(mode: u32, is_executable: bool) -> u32 {
    mode & 0o666 | if is_executable { (mode & 0o444) >> 2 } else { 0 }
}

impl Access {
    /// The mode for a file that would otherwise have `present`.
    fn mode_from(self, present: u32) -> u32 {
        self.is_executable.into_iter().fold(self.mode.unwrap_or(present & 0o777), with_execute_bits)
    }

    pub(super) fn is_met_by(self, file: &Metadata) -> bool {
        self.mode_from(file.mode()) == file.mode() & 0o777
            && self.owner.user.is_none_or(|user| user == file.uid())
            && self.owner.group.is_none_or(|group| group == file.gid())
    }

    /// Gives the readers of the files execute permission on a directory that the sync created.
    pub(super) fn apply_to_directory(self, directory: &File) -> io::Result<()> {
        let readers = |mode: u32| mode & 0o044;
        Self { mode: self.mode.map(|mode| 0o700 | readers(mode) | readers(mode) >> 2), ..self }
            .apply(directory, None)
    }

    /// Gives an empty new file the access of the one that it replaces, and then these settings.
    pub(super) fn apply(self, new: &File, old: Option<&(Stat, Option<File>)>) -> io::Result<()> {
        if let Some((stat, file)) = old {
            // Only root can keep another user's ownership.
            let _ = fchown(new, Some(stat.st_uid), Some(stat.st_gid));
            file.iter().try_for_each(|old| copy_attributes(old, new))?;
        }
        if self.owner.user.is_some() || self.owner.group.is_some() {
            fchown(new, self.owner.user, self.owner.group)?;
        }
        let present = match old {
            Some((stat, _)) => stat.st_mode as _,
            None if self.mode.is_none() && self.is_executable.is_none() => return Ok(()),
            None => new.metadata()?.mode(),
        };
        new.set_permissions(Permissions::from_mode(self.mode_from(present)))
    }
}

/// Copies the ACL, and those other extended attributes that this user may set.
fn copy_attributes(old: &File, new: &File) -> io::Result<()> {
    let mut names = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let mut value = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    // The file system may have no attributes.
    let Ok(length) = flistxattr(old, &mut names[..]) else { return Ok(()) };
    // The new file may have inherited an ACL from its directory.
    let _ = fremovexattr(new, ACL);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let copied = fgetxattr(old, name, &mut value[..])
            .and_then(|length| fsetxattr(new, name, &value[..length], XattrFlags::empty()));
        if name == ACL {
            copied?;
        }
    }
    Ok(())
}
