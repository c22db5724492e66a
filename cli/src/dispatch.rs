//! The list of subcommands, and their dispatch.

use std::future::Future;
use std::pin::Pin;

use clap::Subcommand;
use starling_api::ExitCode as Exit;

use crate::commands;
use crate::commands::{backup, compact, config, restore, verify};
use crate::remote::across;
use crate::signals::runtime;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Layout, Output};

/// Builds the clap definition, for `completions` and `man`.
type Definition = fn() -> clap::Command;

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Up(commands::up::UpArgs),
    Id(commands::id::IdArgs),
    Demo(commands::demo::DemoArgs),
    Version(commands::version::VersionArgs),
    Completions(commands::completions::CompletionsArgs),
    Man(commands::man::ManArgs),
    Config(config::ConfigArgs),
    LogLevel(commands::log_level::LogLevelArgs),
    Space(commands::space::SpaceArgs),
    Invite(commands::invite::InviteArgs),
    Join(commands::join::JoinArgs),
    Token(commands::token::TokenArgs),
    Grant(commands::grant::GrantArgs),
    Revoke(commands::revoke::RevokeArgs),
    Readmit(commands::readmit::ReadmitArgs),
    Dismiss(commands::dismiss::DismissArgs),
    Charter(commands::charter::CharterArgs),
    Put(commands::put::PutArgs),
    Get(commands::get::GetArgs),
    Ls(commands::ls::LsArgs),
    Set(commands::set::SetArgs),
    Inc(commands::inc::IncArgs),
    Patch(commands::patch::PatchArgs),
    Splice(commands::splice::SpliceArgs),
    Insert(commands::insert::InsertArgs),
    Rm(commands::rm::RmArgs),
    Watch(commands::watch::WatchArgs),
    Sync(commands::sync::SyncArgs),
    Sql(commands::sql::SqlArgs),
    Register(commands::register::RegisterArgs),
    Apply(commands::apply::ApplyArgs),
    Import(commands::import::ImportArgs),
    Export(commands::export::ExportArgs),
    Batch(commands::batch::BatchArgs),
    Bench(commands::bench::BenchArgs),
    Status(commands::status::StatusArgs),
    Members(commands::members::MembersArgs),
    Peers(commands::peers::PeersArgs),
    Doctor(commands::doctor::DoctorArgs),
    Top(commands::top::TopArgs),
    Ui(commands::ui::UiArgs),
    #[command(visible_alias = "log")]
    History(commands::history::HistoryArgs),
    Blame(commands::blame::BlameArgs),
    Diff(commands::diff::DiffArgs),
    Revert(commands::revert::RevertArgs),
    Undo(commands::undo::UndoArgs),
    Erase(commands::erase::EraseArgs),
    Conflicts(commands::conflicts::ConflictsArgs),
    Resolve(commands::resolve::ResolveArgs),
    Edit(commands::edit::EditArgs),
    Wait(commands::wait::WaitArgs),
    Compare(commands::compare::CompareArgs),
    Quarantine(commands::quarantine::QuarantineArgs),
    Forks(commands::forks::ForksArgs),
    Verify(verify::VerifyArgs),
    Backup(backup::BackupArgs),
    Compact(compact::CompactArgs),
    Restore(restore::RestoreArgs),
    Sim(commands::sim::SimArgs),
    Lab(commands::lab::LabArgs),
}

/// Runs one command to its end.
pub(crate) fn run(global: &Global, command: Command, definition: Definition) -> Outcome {
    let mut out = Output::new(global.output);
    let exit = dispatch(global, command, definition, &mut out);
    // Flush the output even after a failure.
    let flushed = out.flush();
    let exit = exit?;
    flushed?;
    Ok(exit)
}

fn dispatch(global: &Global, command: Command, definition: Definition, out: &mut Output) -> Outcome {
    match command {
        Command::Up(args) => commands::up::run(global, args, out),
        Command::Demo(args) => runtime()?.block_on(commands::demo::run(args, out)),
        Command::Version(_) => commands::version::run(out),
        Command::Completions(args) => commands::completions::run(&args, definition(), out),
        Command::Man(args) => commands::man::run(&args, crate::help::for_manual(definition()), out),
        Command::Config(args) => config::run(global, &args, out),
        Command::LogLevel(args) => interruptible(commands::log_level::run(global, &args, out)),
        Command::Id(args) => interruptible(commands::id::run(global, &args, out)),
        Command::Space(args) => interruptible(commands::space::run(global, args, out)),
        Command::Invite(args) => interruptible(commands::invite::run(global, args, out)),
        Command::Join(args) => interruptible(commands::join::run(global, args, out)),
        Command::Token(args) => interruptible(commands::token::run(global, args, out)),
        Command::Grant(args) => interruptible(commands::grant::run(global, args, out)),
        Command::Revoke(args) => interruptible(commands::revoke::run(global, args, out)),
        Command::Readmit(args) => interruptible(commands::readmit::run(global, args, out)),
        Command::Dismiss(args) => interruptible(commands::dismiss::run(global, args, out)),
        Command::Charter(args) => {
            interruptible(across::run(global, out, Layout::List, async |global, out| {
                commands::charter::run(global, args.clone(), out).await
            }))
        }
        Command::Put(args) => interruptible(commands::put::run(global, args, out)),
        Command::Get(args) => interruptible(commands::get::run(global, args, out)),
        Command::Ls(args) => interruptible(across::run(global, out, Layout::List, async |global, out| {
            commands::ls::run(global, args.clone(), out).await
        })),
        Command::Set(args) => interruptible(commands::set::run(global, args, out)),
        Command::Inc(args) => interruptible(commands::inc::run(global, args, out)),
        Command::Patch(args) => interruptible(commands::patch::run(global, args, out)),
        Command::Splice(args) => interruptible(commands::splice::run(global, args, out)),
        Command::Insert(args) => interruptible(commands::insert::run(global, args, out)),
        Command::Rm(args) => interruptible(commands::rm::run(global, args, out)),
        // Handles interrupts itself, to stop its commands.
        Command::Watch(args) if args.runs_commands() => {
            runtime()?.block_on(commands::watch::run(global, args, out))
        }
        Command::Watch(args) => interruptible(commands::watch::run(global, args, out)),
        Command::Sql(args) => interruptible(commands::sql::run(global, args, out)),
        // Handles interrupts itself, to stop its command.
        Command::Sync(args) => runtime()?.block_on(commands::sync::run(global, args)),
        // Handles interrupts itself, to remove its entry.
        Command::Register(args) => commands::register::run(global, args, &runtime()?),
        Command::Apply(args) => interruptible(commands::apply::run(global, args, out)),
        Command::Import(args) => interruptible(commands::import::run(global, args, out)),
        Command::Export(args) => interruptible(commands::export::run(global, args, out)),
        Command::Batch(args) => interruptible(commands::batch::run(global, args, out)),
        Command::Bench(args) => commands::bench::run(global, &args, out),
        Command::Status(args) => interruptible(commands::status::run(global, args, out)),
        Command::Members(args) => {
            interruptible(across::run(global, out, Layout::List, async |global, out| {
                commands::members::run(global, args.clone(), out).await
            }))
        }
        // Handles interrupts itself, to restore the terminal.
        Command::Top(args) => runtime()?.block_on(commands::top::run(global, args, out)),
        Command::Ui(args) => interruptible(commands::ui::run(global, args, out)),
        Command::Doctor(args) => interruptible(commands::doctor::run(global, args, out)),
        Command::Peers(args) => interruptible(commands::peers::run(global, args, out)),
        Command::History(args) => {
            interruptible(across::run(global, out, Layout::List, async |global, out| {
                commands::history::run(global, args.clone(), out).await
            }))
        }
        Command::Blame(args) => interruptible(commands::blame::run(global, args, out)),
        Command::Diff(args) => interruptible(commands::diff::run(global, args, out)),
        Command::Revert(args) => interruptible(commands::revert::run(global, args, out)),
        Command::Undo(args) => interruptible(commands::undo::run(global, args, out)),
        Command::Erase(args) => interruptible(commands::erase::run(global, args, out)),
        Command::Resolve(args) => interruptible(commands::resolve::run(global, args, out)),
        // Ctrl-C belongs to the editor while it runs.
        Command::Edit(args) => runtime()?.block_on(commands::edit::run(global, args, out)),
        Command::Conflicts(args) => {
            interruptible(across::run(global, out, Layout::Lines, async |global, out| {
                commands::conflicts::run(global, args.clone(), out).await
            }))
        }
        Command::Compare(args) => interruptible(commands::compare::run(global, args, out)),
        Command::Quarantine(args) => interruptible(commands::quarantine::run(global, args, out)),
        Command::Forks(args) => interruptible(commands::forks::run(global, args, out)),
        Command::Wait(args) => interruptible(commands::wait::run(global, args, out)),
        Command::Verify(args) => interruptible(verify::run(global, &args, out)),
        Command::Backup(args) => interruptible(backup::run(global, &args, out)),
        Command::Compact(args) => interruptible(compact::run(global, args, out)),
        Command::Restore(args) => restore::run(global, &args, out),
        Command::Sim(args) => commands::sim::run(&args, out),
        Command::Lab(args) => commands::lab::run(global, args, out),
    }
}

/// Runs a command. Ctrl-C exits the process immediately with `Exit::Interrupted`.
fn interruptible(command: impl Future<Output = Outcome>) -> Outcome {
    run_until_interrupted(Box::pin(command))
}

/// This is not generic, so that the runtime's code is compiled once and not for each command.
fn run_until_interrupted(command: Pin<Box<dyn Future<Output = Outcome> + '_>>) -> Outcome {
    // A separate thread receives the signal even while the command blocks on its input. An abrupt exit damages nothing,
    // because the node does the durable work.
    std::thread::spawn(|| {
        let received = runtime().map(|runtime| runtime.block_on(tokio::signal::ctrl_c()));
        if matches!(received, Ok(Ok(()))) {
            std::process::exit(Exit::Interrupted.number().into());
        }
    });
    runtime()?.block_on(command)
}
