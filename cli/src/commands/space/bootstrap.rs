//! `space init`, `space bootstrap`, `space rotate-admin` and `invite --admin-key`: create and use an offline admin key.
//!
//! The key signs tickets and bootstrap secrets. A bootstrap secret is a file with which a host joins a space without
//! another member's approval.

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use starling_api::ExitCode as Exit;
use starling_api::charter::CharterExport;
use starling_api::charter::Revoke;
use starling_api::command::suggest;
use starling_api::prefix;
use starling_api::retention::{ExpiryRule, SetRetention};
use starling_api::space::Role;
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{self, Draft};
use starling_node::bootstrap::{Bootstrap, Issuer};
use starling_node::identity;
use tempfile::NamedTempFile;

use crate::fleet::admin_key;
use crate::fleet::admin_key::{AdminKey, AdminKeyArgs};
use crate::fleet::retention::{expiry_rule, short_periods};
use crate::fleet::role::warn_of_reader_prefix;
use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Layout, Output, hint, note};

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Name of the space.
    name: String,
    /// Directory for the files `bootstrap` and, without --admin-key, `admin.pem`. Existing files are never replaced.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Make this existing key the admin instead of a new one, so that one key administers all spaces.
    #[arg(long, value_name = "FILE")]
    admin_key: Option<PathBuf>,
    #[command(flatten)]
    right: RightArgs,
    /// Keep history for this long, such as 30d. See `starling space retention`.
    #[arg(long, value_name = "PERIOD", value_parser = duration, requires = "keeper")]
    retention: Option<Duration>,
    /// The key of a host that prunes, from `starling id`. Repeat it for keepers that stand by.
    #[arg(long, value_name = "KEY", requires = "retention")]
    keeper: Vec<String>,
    /// Wait this long for an absent member before pruning without it (default 90d).
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "retention")]
    grace: Option<Duration>,
    /// Delete the documents under PREFIX that have not changed for AGE, such as sales/=400d. Repeatable.
    #[arg(long, value_name = "PREFIX=AGE", value_parser = expiry_rule, requires = "retention")]
    expire: Vec<ExpiryRule>,
}

/// The right that a secret gives.
#[derive(Debug, Args)]
struct RightArgs {
    /// The role of the hosts that use the secret. With --from, the default is that of the earlier secret.
    #[arg(
        long,
        value_enum,
        default_value = "writer",
        default_value_if("from", ArgPredicate::IsPresent, None)
    )]
    role: Option<SecretRole>,
    /// Let them write only under this prefix, which ends in `/`, or in `*` for plain text. Every member can read the
    /// whole space.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SecretRole {
    /// Read and watch.
    Reader,
    /// Also write.
    Writer,
}

impl RightArgs {
    fn issue(&self, issuer: &mut Issuer<'_>, gone_after: Option<Duration>) -> Result<Bootstrap, Failure> {
        let old = issuer.replaced_invite();
        let role = match self.role {
            Some(SecretRole::Reader) => Role::Reader,
            None if old.is_some_and(|old| old.role == charter::Role::Reader) => Role::Reader,
            Some(SecretRole::Writer) | None => Role::Writer,
        };
        let inherited = old.and_then(|old| Some(old.prefix.as_ref()?.as_str()));
        let prefix = match self.prefix.as_deref() {
            Some("*") if old.is_some() => None,
            Some(written) if Some(written) != inherited => Some(prefix::parse(written)?.to_owned()),
            Some(_) | None => inherited.map(str::to_owned),
        };
        warn_of_reader_prefix(role, prefix.as_deref());
        Ok(match gone_after {
            Some(time) => issuer.bootstrap_ephemeral(role, prefix.as_deref(), time)?,
            None => issuer.bootstrap_as(role, prefix.as_deref())?,
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct BootstrapArgs {
    /// The file to create.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Issue it from this earlier secret, without a node. Give the newest that you have, even if it is closed.
    ///
    /// The new secret has the same role and prefix, unless you give others; `--prefix '*'` drops the prefix. The fleet
    /// cannot withdraw it until a host has used it.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Make a secret for short-lived hosts. Nothing waits for one that has stopped with its writes delivered, or has been
    /// away for TIME (default 1h).
    #[arg(long, value_name = "TIME", value_parser = duration, num_args = 0..=1, require_equals = true, default_missing_value = "1h")]
    ephemeral: Option<Duration>,
    /// Proceed although the node has not synced since it joined or was restored.
    #[arg(long, conflicts_with = "from")]
    allow_stale: bool,
    #[command(flatten)]
    right: RightArgs,
    #[command(flatten)]
    key: AdminKeyArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RotateAdminArgs {
    /// The file to create for the new key.
    #[arg(long, value_name = "FILE", required_unless_present = "to")]
    out: Option<PathBuf>,
    /// Use this existing key as the new one. `--space` may then be a pattern.
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    to: Option<PathBuf>,
    /// Proceed although the node may be out of date.
    #[arg(long)]
    allow_stale: bool,
    #[command(flatten)]
    key: AdminKeyArgs,
}

fn load_or_generate(path: Option<&Path>) -> Result<Identity, Failure> {
    match path {
        Some(path) => Ok(AdminKey::load(path)?.0),
        None => {
            identity::generate().map_err(|error| Failure::failed("cannot create a key").caused_by(&error))
        }
    }
}

pub(crate) fn init(args: &InitArgs, out: &mut Output) -> Outcome {
    let admin = load_or_generate(args.admin_key.as_deref())?;
    let mut issuer = Issuer::found(&args.name, &admin)?;
    if let Some(period) = args.retention {
        if args.right.role == Some(SecretRole::Reader) || args.right.prefix.is_some() {
            note(
                "warning: a keeper prunes only as a writer of the whole space, which this secret does not make it",
            );
        }
        let mut request = SetRetention::default();
        // A period of 0 would mean no retention.
        request.period_s = period.as_secs().max(1);
        request.grace_s = args.grace.map(|grace| grace.as_secs());
        request.keepers = args.keeper.clone();
        request.expire = Some(args.expire.clone());
        issuer.set_retention(&request)?;
        let shortest = request.expire.iter().flatten().map(|rule| rule.age_s).min();
        short_periods(request.period_s, request.grace_s, shortest).for_each(|warning| note(&warning));
    }
    let secret = args.right.issue(&mut issuer, None)?;
    let key_path = args.out.join("admin.pem");
    let secret_path = args.out.join("bootstrap");
    DirBuilder::new().recursive(true).mode(0o700).create(&args.out).map_err(unwritable(&args.out))?;
    // The key comes first: a secret without it would start a space that nobody can administer.
    let key_file = args.admin_key.is_none().then(|| Staged::new(&key_path, &admin.to_file())).transpose()?;
    for file in key_file.into_iter().chain([Staged::new(&secret_path, &secret.to_text())?]) {
        file.publish()?;
    }
    if args.admin_key.is_none() {
        hint(&format!(
            "keep {} offline and back it up: it is the only admin of the space",
            key_path.display()
        ));
    }
    print(&secret, &secret_path, out)
}

fn required(key: &AdminKeyArgs) -> Result<AdminKey, Failure> {
    key.load()?.ok_or_else(|| {
        Failure::usage("--admin-key is required")
            .next("pass admin.pem from `space init`, or an admin node's identity.pem")
    })
}

/// Exports the charter, unless `is_stale` rejects it. `effect` says what a stale one could cause.
async fn export_current(
    session: &Session,
    space: &str,
    is_stale: impl Fn(&CharterExport) -> bool,
    effect: &str,
) -> Result<CharterExport, Failure> {
    // A node that has just started is about to finish its first sync.
    for pause in [0, 200, 400, 800, 1_600] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let export = session.client.export_charter(space).await?;
        if !is_stale(&export) {
            return Ok(export);
        }
    }
    Err(Failure::new(Exit::Precondition, "precondition-failed", "the node may be out of date")
        .because(format!("it has not synced with a current member recently, so {effect}"))
        .next("wait until `starling status` shows a sync with a member, use another node, or pass --allow-stale"))
}

pub(crate) async fn issue(global: &Global, args: &BootstrapArgs, out: &mut Output) -> Outcome {
    let key = required(&args.key)?;
    if let Some(old) = &args.from {
        let secret = args.right.issue(&mut Issuer::from_file(old, &key.0)?, args.ephemeral)?;
        Staged::new(&args.out, &secret.to_text())?.publish()?;
        hint(
            "the fleet learns of this secret from the first host that uses it; only then can you withdraw it",
        );
        return print(&secret, &args.out, out);
    }
    let session = Session::open(global).map_err(|failure| {
        failure.next("name a node with --node, or issue the secret without one: --from OLD_SECRET")
    })?;
    let space = session.space().await?;
    let export = export_current(
        &session,
        &space,
        |export| export.stale && !args.allow_stale,
        "the secret could lack revocations",
    )
    .await?;
    let mut issuer = Issuer::from_export(&export, &key.0)?;
    let secret = args.right.issue(&mut issuer, args.ephemeral)?;
    let file = Staged::new(&args.out, &secret.to_text())?;
    // Register the secret with the fleet before creating its file, or it could not be withdrawn.
    session.client.submit(&space, issuer.issued()).await?;
    file.publish()?;
    hint("earlier secrets stay valid until you withdraw them with `starling invite close`");
    print(&secret, &args.out, out)
}

pub(crate) async fn rotate_admin(global: &Global, args: &RotateAdminArgs, out: &mut Output) -> Outcome {
    match args.to {
        Some(_) => {
            across::run(global, out, Layout::List, async |global, out| rotate_in_one(global, args, out).await)
                .await
        }
        None => rotate_in_one(global, args, out).await,
    }
}

async fn rotate_in_one(global: &Global, args: &RotateAdminArgs, out: &mut Output) -> Outcome {
    let old = required(&args.key)?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    if session.client.space(&space).await?.role.is_none() {
        return Err(Failure::new(Exit::NotAllowed, "not-allowed", "this node is not a member")
            .because("the fleet would never hear of the rotation")
            .next("use the node of a current member"));
    }
    // Exactly one of `--out` and `--to` is given. If its key has already replaced the old one, this is a repeated run.
    let file = String::from_iter(args.out.iter().chain(&args.to).map(|path| path.display().to_string()));
    if let Ok(AdminKey(new)) = AdminKey::load(file.as_ref()) {
        let charter = old.charter(&session, &space).await?;
        if charter.is_admin(new.key()) && !charter.is_member(old.0.key()) {
            note("the key is already replaced");
            return print_rotation(&new, &file, &[], out);
        }
    }
    if !args.allow_stale {
        // The result is not needed: the request makes the node sync with its connected members.
        session.client.export_checked_charter(&space).await?;
    }
    let export = export_current(
        &session,
        &space,
        |export| (export.stale || export.unconfirmed) && !args.allow_stale,
        "the rotation could expel newer members",
    )
    .await?;
    let new = load_or_generate(args.to.as_deref())?;
    if new.key() == old.0.key() {
        return Err(Failure::usage("--to and --admin-key are the same key").next("pass the new key to --to"));
    }
    let mut issuer = Issuer::from_export(&export, &old.0)?;
    // A node's key may have signed changes, which the succession must accept. Only the node can list them, so it
    // prepares the unsigned statements (drafts).
    let is_of_node = issuer.charter().is_admin(old.0.key()) && !issuer.charter().is_offline_key(old.0.key());
    let closed = if is_of_node {
        issuer.rotate_with(&new, succession(&session, &space, &old, &new).await?)
    } else {
        issuer.rotate(&new)
    };
    let closed = Vec::from_iter(closed?.iter().map(ToString::to_string));
    // The file comes first: without it, the rotation would leave the space without an admin.
    if let Some(path) = &args.out {
        Staged::new(path, &new.to_file())?.publish()?;
    }
    admin_key::submit_encoded(&session, &space, &issuer.issued().statements).await.map_err(|error| {
        error.next(format!(
            "keep {file}; unless `starling charter` shows the rotation, try again with `--to {file}`"
        ))
    })?;
    print_rotation(&new, &file, &closed, out)?;
    if out.is_json() {
        return Ok(Exit::Done);
    }
    closed.iter().for_each(|invite| note(&format!("invite {invite:.12} no longer works")));
    if args.out.is_some() {
        hint(&format!(
            "next: back up {file}, and issue a new secret with `{}`",
            suggest("space bootstrap").option("--admin-key", &file)
        ));
    }
    Ok(Exit::Done)
}

/// Asks the node for the statements that pass a node's key on and keep its changes.
async fn succession(
    session: &Session,
    space: &str,
    old: &AdminKey,
    new: &Identity,
) -> Result<Vec<Draft>, Failure> {
    let mut request = Revoke::default();
    request.issuer = Some(old.public());
    request.successor = Some(new.key().to_string());
    // The caller has checked that.
    request.allow_stale = true;
    let drafts = session.client.revoke(space, &request).await?.drafts.unwrap_or_default();
    let drafts = drafts.iter().map(|draft| Draft::from_bytes(&STANDARD.decode(draft).ok()?).ok());
    drafts.collect::<Option<_>>().ok_or_else(|| Failure::failed("the node sent an invalid statement"))
}

fn print_rotation(new: &Identity, file: &str, closed: &[String], out: &mut Output) -> Outcome {
    if out.is_json() {
        out.json(
            &serde_json::json!({ "key": new.key().to_string(), "file": file, "closed_invites": closed }),
        )?;
    } else {
        out.fields([("key", Some(new.key().to_string())), ("file", Some(file.to_owned()))])?;
        out.flush()?;
    }
    Ok(Exit::Done)
}

fn print(secret: &Bootstrap, path: &Path, out: &mut Output) -> Outcome {
    let space = secret.ticket().genesis.space_id().to_string();
    let invite = secret.ticket().invite.to_string();
    let file = path.display().to_string();
    if out.is_json() {
        out.json(&serde_json::json!({ "space": space, "invite": invite, "file": file }))?;
    } else {
        out.fields([("space", Some(space)), ("invite", Some(invite)), ("file", Some(file))])?;
        hint(&format!(
            "next: copy {} to each host and run `starling up --bootstrap FILE --join HOST`",
            path.display()
        ));
    }
    Ok(Exit::Done)
}

/// A private temporary file, fully written and ready to be renamed into place.
struct Staged<'a> {
    file: NamedTempFile,
    directory: &'a Path,
    path: &'a Path,
}

impl<'a> Staged<'a> {
    fn new(path: &'a Path, text: &str) -> Result<Self, Failure> {
        if path.symlink_metadata().is_ok() {
            let exists = format!("{} already exists", path.display());
            return Err(Failure::new(Exit::Precondition, "precondition-failed", exists)
                .next("keep using it, or choose another --out"));
        }
        let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        let mut file = NamedTempFile::new_in(directory).map_err(unwritable(path))?;
        file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).map_err(unwritable(path))?;
        Ok(Self { file, directory, path })
    }

    fn publish(self) -> Result<(), Failure> {
        let named = self.file.persist_noclobber(self.path).map_err(io::Error::from);
        named.and_then(|_| File::open(self.directory)?.sync_all()).map_err(unwritable(self.path))
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("cannot write {}", path.display())).caused_by(&error)
}
