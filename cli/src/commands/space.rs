//! `starling space`: creates, lists, shows and leaves spaces.

pub(crate) mod bootstrap;
pub(crate) mod retention;

use std::io::{self, BufRead, IsTerminal, Write};

use clap::{Args, Subcommand};
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::command::suggest;
use starling_api::member::{MemberState, Right};
use starling_api::space::{LeaveQuery, Space};

use crate::fleet::overdue::Overdue;
use crate::fleet::progress::state;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::format::when;
use crate::terminal::output::{Output, hint, note};

/// Create, list, show or leave spaces, and set their retention.
///
/// A space is a set of documents and the nodes (members) that replicate them.
#[derive(Debug, Args)]
pub(crate) struct SpaceArgs {
    #[command(subcommand)]
    command: SpaceCommand,
}

#[derive(Debug, Subcommand)]
enum SpaceCommand {
    /// Create a space with this node as its founder and admin.
    ///
    /// Exits with 5 if this node already has a space with that name.
    Create(CreateArgs),
    /// Create a space without a node: an admin key to keep offline, and a secret for `up --bootstrap`.
    Init(bootstrap::InitArgs),
    /// Issue a new bootstrap secret for an existing space.
    Bootstrap(bootstrap::BootstrapArgs),
    /// Replace an offline admin key with a new one.
    ///
    /// Members stay. The tickets and bootstrap secrets that the old key issued stop working.
    RotateAdmin(bootstrap::RotateAdminArgs),
    Retention(retention::RetentionArgs),
    /// List this node's spaces.
    List,
    /// Show one space.
    Show {
        /// Space name or ID prefix. Optional if the node has only one space.
        #[arg(id = "shown", value_name = "SPACE")]
        space: Option<String>,
    },
    /// Leave a space: notify its members and delete this node's copy.
    ///
    /// Other members keep their copies, and this node's key keeps its rights until an admin revokes it. To return, join
    /// again with a ticket.
    Leave(LeaveArgs),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// Name of the space. Only its ID is unique across nodes.
    name: String,
    /// If this node already has a space with that name, print it and succeed.
    #[arg(long, conflicts_with = "another")]
    exist_ok: bool,
    /// Create a space even if this node already has one with that name.
    #[arg(long)]
    another: bool,
}

#[derive(Debug, Args)]
struct LeaveArgs {
    /// Space name or ID prefix. Optional if the node has only one space.
    #[arg(id = "left", value_name = "SPACE")]
    space: Option<String>,
    /// Do not ask before removing.
    #[arg(long)]
    yes: bool,
    /// Leave even if no other node confirms that it has all of this node's changes, or this node is the last admin.
    #[arg(long)]
    force: bool,
    /// Only print what would be removed.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(global: &Global, args: SpaceArgs, out: &mut Output) -> Outcome {
    let open = || Session::open(global);
    match args.command {
        SpaceCommand::Create(args) => {
            let session = open()?;
            let (space, is_new) = create(&session, &args).await?;
            // With several spaces, the commands in the hint must name this one.
            if out.is_terminal() && session.client.spaces().await.is_ok_and(|list| list.items.len() > 1) {
                crate::terminal::suggest::select_space(Some(&space.name));
            }
            print_created(&space, is_new, out)?;
        }
        SpaceCommand::Init(args) => return bootstrap::init(&args, out),
        SpaceCommand::Bootstrap(args) => return bootstrap::issue(global, &args, out).await,
        SpaceCommand::RotateAdmin(args) => return bootstrap::rotate_admin(global, &args, out).await,
        SpaceCommand::Retention(args) => return retention::run(global, args, out).await,
        SpaceCommand::List => {
            let list = open()?.client.spaces().await?;
            if out.is_json() {
                out.json(&list)?;
            } else {
                out.rows(
                    &["name", "id", "role", "documents", "members"],
                    list.items.iter().map(|space| row(space, out)).collect::<Vec<_>>(),
                )?;
            }
        }
        SpaceCommand::Show { space } => {
            let session = open()?;
            let wanted = match space {
                Some(space) => space,
                None => session.space().await?,
            };
            let space = session.client.space(&wanted).await?;
            let members = if space.prefix.is_some() {
                session.client.members(&space.id).await?.items
            } else {
                Vec::new()
            };
            let own = members.into_iter().find(|member| member.state == MemberState::Own);
            print_one(&space, &own.map(|own| own.rights).unwrap_or_default(), out)?;
        }
        SpaceCommand::Leave(args) => leave(&open()?, &args, out).await?,
    }
    Ok(Exit::Done)
}

/// Returns the space, and true if it is new.
async fn create(session: &Session, args: &CreateArgs) -> Result<(Space, bool), Failure> {
    if !args.another {
        let held = session.client.spaces().await?.items;
        let mut held = held.into_iter().filter(|space| space.name == args.name);
        match (held.next(), held.next()) {
            (None, _) => {}
            (Some(space), None) if args.exist_ok => return Ok((space, false)),
            (Some(space), _) => return Err(name_taken(&space)),
        }
    }
    Ok((session.client.create_space(&args.name).await?, true))
}

fn name_taken(space: &Space) -> Failure {
    let what = format!("this node already has a space named {:?} ({:.12})", space.name, space.id);
    Failure::new(Exit::Precondition, "space-exists", what)
        .because("spaces with the same name can be selected only by ID")
        .next("pass --exist-ok to use the existing space, or --another to create a second one")
}

async fn leave(session: &Session, args: &LeaveArgs, out: &mut Output) -> Result<(), Failure> {
    let wanted = match &args.space {
        Some(space) => space.clone(),
        None => session.space().await?,
    };
    let space = session.client.space(&wanted).await?;
    let removed = format!(
        "{} with {} of the space {} ({:.12})",
        counted(space.documents, "document"),
        counted(space.changes, "change"),
        space.name,
        space.id,
    );
    Overdue::load(session, &space.id).await.warn(|member| member.state == MemberState::Own);
    if args.dry_run {
        if out.is_json() {
            out.json(&space)?;
        } else {
            out.sentence(&format!("would remove from this node: {removed}"))?;
        }
        return Ok(());
    }
    if !args.yes {
        ask(&format!("remove from this node: {removed}? Other members keep theirs."))?;
    }
    let members = session.client.members(&space.id).await?.items;
    let own = members.iter().find(|member| member.state == MemberState::Own);
    let left = session.client.leave_space(&space.id, LeaveQuery { force: args.force }).await?;
    if let Some(own) = own.filter(|_| members.len() > 1) {
        crate::terminal::suggest::select_space(Some(&format!("{:.12}", space.id)));
        note(&format!(
            "this node's key keeps its rights; to end them, an admin runs `{}`",
            suggest("revoke").operand(format!("{:.12}", own.key)).flag("--keep-invite")
        ));
    }
    if out.is_json() {
        out.json(&left)?;
        return Ok(());
    }
    out.sentence(&format!("left; removed from this node: {removed}"))?;
    let holders: Vec<&str> = left.holders.iter().map(|holder| holder.name.as_str()).collect();
    if !holders.is_empty() {
        out.sentence(&format!("held entirely by: {}", holders.join(", ")))?;
    }
    note("the space's bytes stay in the store file until you restart the node");
    Ok(())
}

fn ask(prompt: &str) -> Result<(), Failure> {
    let refused = |what: &str| Err(Failure::usage(what).next("pass --yes, or preview with --dry-run"));
    if !io::stdin().is_terminal() {
        return refused("leaving a space without a terminal requires --yes");
    }
    let mut err = io::stderr();
    write!(err, "{} [y/N] ", crate::terminal::escape::one_line(prompt))?;
    err.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") { Ok(()) } else { refused("nothing was removed") }
}

fn print_created(space: &Space, is_new: bool, out: &mut Output) -> io::Result<()> {
    if !is_new {
        out.summary(&format!("nothing was created: this node already has the space {}", space.name));
    }
    if out.is_json() {
        return out.json(space);
    }
    if !is_new {
        return out.line(&space.id);
    }
    if out.is_terminal() {
        out.line(&format!("created the space {} ({})", space.name, out.id(&space.id)))?;
        out.flush()?;
    } else {
        out.line(&space.id)?;
    }
    hint(
        "next: `starling invite` prints a ticket for other hosts; `starling put DOC JSON` writes a document",
    );
    Ok(())
}

/// Prints a space. `rights` are this node's, and are listed if the strongest does not say it all.
fn print_one(space: &Space, rights: &[Right], out: &mut Output) -> io::Result<()> {
    let rights = Some(rights).filter(|rights| rights.len() > 1);
    if out.is_json() {
        #[derive(Serialize)]
        struct Shown<'a> {
            #[serde(flatten)]
            space: &'a Space,
            #[serde(skip_serializing_if = "Option::is_none")]
            rights: Option<&'a [Right]>,
        }
        return out.json(&Shown { space, rights });
    }
    let describe = |right: &Right| {
        right
            .prefix
            .as_ref()
            .map_or_else(|| right.role.to_string(), |prefix| format!("{} of {prefix}", right.role))
    };
    out.fields([
        ("name", Some(space.name.clone())),
        ("id", Some(space.id.clone())),
        ("state", Some(state(space).to_owned())),
        ("role", space.role.map(|role| role.to_string())),
        ("prefix", space.prefix.clone()),
        ("rights", rights.map(|rights| Vec::from_iter(rights.iter().map(describe)).join(", "))),
        ("documents", Some(space.documents.to_string())),
        ("changes", Some(space.changes.to_string())),
        ("bytes", Some(bytes(space, out))),
        ("members", Some(space.members.to_string())),
        ("level", space.level.clone()),
        ("founders", Some(space.founders.join(" "))),
        ("join refused", space.join_refused.clone()),
        ("fingerprint", space.fingerprint.clone()),
        ("created", space.created.as_deref().map(|time| when(time, out))),
    ])
}

/// Formats the size of a space's history, and its quota if there is one.
fn bytes(space: &Space, out: &Output) -> String {
    let size = |count: u64| {
        if out.is_terminal() { crate::terminal::format::bytes(count as f64) } else { count.to_string() }
    };
    let most = space.bytes_max.map(|most| format!(" of {}", size(most)));
    format!("{}{}", size(space.bytes), most.unwrap_or_default())
}

fn row(space: &Space, out: &Output) -> Vec<String> {
    let role = space.role.map_or_else(|| state(space).to_owned(), |role| role.to_string());
    vec![space.name.clone(), out.id(&space.id), role, space.documents.to_string(), space.members.to_string()]
}
