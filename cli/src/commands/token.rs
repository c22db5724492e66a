//! `starling token`: manages bearer tokens for the remote API.

mod token_file;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use starling_api::ExitCode as Exit;
use starling_api::prefix;
use starling_api::space::Role;
use starling_api::token::{CreateToken, Token};

use crate::remote::connect::{Session, read_token};
use crate::terminal::args::{Global, lifetime_s};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::when;
use crate::terminal::input;
use crate::terminal::output::{Output, hint, note};

/// Manage bearer tokens for the remote API.
///
/// A token is valid only on the nodes where it was created, or whose `declared_tokens` file has it. Requests over TCP
/// need one. The API socket needs none, but a token that is sent limits the request there too.
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

// It is on each subcommand, because on `token` its variable would be that of `--token-file`.
#[derive(Debug, Args)]
struct FileArgs {
    /// Use this file of declared tokens instead of a node. It holds only their hashes.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token, by default for one space, and print it. It cannot be shown again.
    Create(CreateArgs),
    /// List tokens with their scope and expiry time.
    List(FileArgs),
    /// Revoke a token and end its open requests.
    Revoke {
        /// The token's name.
        name: String,
        #[command(flatten)]
        target: FileArgs,
    },
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// A unique name, such as the application's.
    name: String,
    /// What the token allows.
    #[arg(long, value_enum, default_value_t = TokenRole::Reader)]
    role: TokenRole,
    /// Limit it to this prefix, which ends in `/`, or in `*` for plain text.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Cover all spaces, and node-wide commands such as `status` and `backup`.
    #[arg(long)]
    whole_node: bool,
    /// Cover the spaces whose names match this pattern, such as 'shop-*', also those added later.
    #[arg(long, value_name = "PATTERN", conflicts_with = "whole_node")]
    spaces: Option<String>,
    /// Its lifetime, such as 12h or 30d, or `never`.
    #[arg(long, value_name = "TIME|never", default_value = "90d", value_parser = lifetime_s)]
    expires: u64,
    /// Use the token in this file (`-`: standard input), which another node created, so that both accept it. It is not printed.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    target: FileArgs,
    /// With --file: limit it to the space of this bootstrap secret.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["whole_node", "spaces"])]
    bootstrap: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum TokenRole {
    /// Read and watch.
    Reader,
    /// Also write.
    Writer,
    /// Also manage the space or, with --whole-node, the node and its tokens.
    Admin,
}

pub(crate) async fn run(global: &Global, args: TokenArgs, out: &mut Output) -> Outcome {
    let (TokenCommand::Create(CreateArgs { target, .. })
    | TokenCommand::List(target)
    | TokenCommand::Revoke { target, .. }) = &args.command;
    let file = target.file.clone();
    let file = file.as_deref();
    match args.command {
        TokenCommand::Create(args)
            if args.bootstrap.is_some() && (file.is_none() || global.given.contains("space")) =>
        {
            return Err(Failure::usage("--bootstrap needs --file, and cannot be combined with --space"));
        }
        TokenCommand::Create(args) if args.whole_node && global.given.contains("space") => {
            return Err(Failure::usage("--whole-node cannot be combined with --space"));
        }
        TokenCommand::Create(args) if args.spaces.is_some() && global.given.contains("space") => {
            return Err(Failure::usage("--spaces cannot be combined with --space"));
        }
        TokenCommand::Create(args) => {
            let token = create(global, file, args).await?;
            if out.is_json() {
                out.json(&token)?;
            } else if let Some(secret) = &token.secret {
                out.line(secret)?;
                let expires = when(token.expires.as_deref().unwrap_or("never"), out);
                out.flush()?;
                // A declared token is usually redirected into a file, and its expiry must still show.
                let say = if file.is_some() { note } else { hint };
                say(&format!("save the token now, it cannot be shown again; expires: {expires}"));
            } else if file.is_some() {
                note(&format!(
                    "declared {}; expires: {}",
                    token.name,
                    when(token.expires.as_deref().unwrap_or("never"), out)
                ));
            } else {
                hint(&format!("created {}; to end its access, revoke it on each node", token.name));
            }
        }
        TokenCommand::List(_) => {
            let list = match file {
                Some(file) => token_file::list(file)?,
                None => Session::open(global)?.client.tokens().await?,
            };
            if out.is_json() {
                out.json(&list)?;
            } else {
                let rows = Vec::from_iter(list.items.into_iter().map(|token| row(token, out)));
                out.rows(&["name", "role", "space", "prefix", "expires"], rows)?;
            }
        }
        TokenCommand::Revoke { name, .. } => {
            let token = match file {
                Some(file) => token_file::revoke(file, &name)?,
                None => Session::open(global)?.client.revoke_token(&name).await?,
            };
            if out.is_json() {
                out.json(&token)?;
            } else if file.is_some() {
                out.summary(&format!("removed {name}; a node revokes it once it has the new file"));
            } else {
                hint(&format!("revoked {name}"));
            }
        }
    }
    Ok(Exit::Done)
}

async fn create(global: &Global, file: Option<&Path>, args: CreateArgs) -> Result<Token, Failure> {
    let role = match args.role {
        TokenRole::Reader => Role::Reader,
        TokenRole::Writer => Role::Writer,
        TokenRole::Admin => Role::Admin,
    };
    prefix::parse_optional(args.prefix.as_deref())?;
    let mut asked = CreateToken::new(args.name, role);
    asked.whole_node = args.whole_node;
    asked.spaces = args.spaces;
    asked.prefix = args.prefix;
    asked.expires_in_s = Some(args.expires);
    asked.secret =
        args.secret_file.as_deref().map(read_secret).transpose()?.map(|text| text.trim().to_owned());
    let mut token = if let Some(file) = file {
        if !asked.has_scope() {
            asked.space = Some(token_file::space_id(global.space.as_deref(), args.bootstrap.as_deref())?);
        }
        token_file::create(file, asked.clone())?
    } else {
        let session = Session::open(global)?;
        if !asked.has_scope() {
            asked.space = Some(session.space().await?);
        }
        session.client.create_token(&asked).await?
    };
    token.secret.take_if(|_| asked.secret.is_some());
    Ok(token)
}

fn read_secret(path: &Path) -> Result<String, Failure> {
    if path == Path::new("-") {
        input::text(std::io::stdin(), "standard input", starling_api::text::TOKEN_BYTES_MAX)
    } else {
        read_token(path)
    }
}

fn row(token: Token, out: &Output) -> Vec<String> {
    vec![
        token.name,
        token.role.to_string(),
        token.space.map(|id| format!("{id:.8}")).or(token.spaces).unwrap_or_else(|| "all".to_owned()),
        token.prefix.unwrap_or_default(),
        when(token.expires.as_deref().unwrap_or("never"), out),
    ]
}
