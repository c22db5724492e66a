//! Help text that clap cannot derive: the lists of commands, the examples, and each command's global options.

use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::{Arg, Command};
use starling_api::command::{Scope, scope};

/// The commands that `starling -h` lists.
const EVERYDAY: [&str; 13] = [
    "up",
    "space",
    "invite",
    "join",
    "status",
    "ls",
    "get",
    "put",
    "set",
    "watch",
    "history",
    "conflicts",
    "doctor",
];

/// Each global option's ID, the narrowest scope that uses it, and its help in a command. `starling --help` says more.
const GLOBAL_OPTIONS: [(&str, Scope, &str); 6] = [
    ("node", Scope::Node, "Node to connect to"),
    ("token_file", Scope::Node, "File with its API token"),
    ("ca_cert", Scope::Node, "Its CA certificates"),
    ("space", Scope::Space, "Space name or ID prefix"),
    ("output", Scope::Local, "Output format"),
    ("data_dir", Scope::Directory, "Data directory"),
];

/// Headings of the top-level help, each with its commands in display order.
const GROUPS: &[(&str, &[&str])] = &[
    ("Setup", &["demo", "up", "space", "invite", "join", "id", "config", "token"]),
    (
        "Document",
        &[
            "get", "ls", "put", "set", "patch", "edit", "inc", "insert", "splice", "rm", "watch", "sync",
            "sql", "register",
        ],
    ),
    ("Bulk", &["apply", "import", "export", "batch"]),
    ("History", &["history", "blame", "diff", "undo", "revert", "conflicts", "resolve", "erase"]),
    ("Cluster", &["status", "members", "peers", "top", "ui", "wait"]),
    ("Membership", &["grant", "revoke", "readmit", "dismiss", "charter"]),
    ("Troubleshooting", &["doctor", "compare", "quarantine", "forks", "log-level"]),
    ("Maintenance", &["backup", "restore", "verify", "compact"]),
    ("Testing", &["lab", "sim", "bench"]),
];

/// Command lines without the program name. Each appears in the help of the command that it starts with.
const EXAMPLES: &[&str] = &[
    "backup --with-identity node.backup",
    "batch changes.ndjson",
    "bench --space scratch --workload mixed --clients 8",
    "blame config/web /limits",
    "compact",
    "compare",
    "compare shop-2",
    "compare config/web shop-2 shop-3",
    "config show",
    "config check --config /etc/starling/starling.toml",
    "conflicts --fail-if-any",
    "demo --keep",
    "diff config/web",
    "diff config/web 24h",
    "diff --prefix prices/ 24h",
    "dismiss hidden-changes --admin-key admin.pem",
    "doctor",
    "doctor hub.example.org:4710",
    "edit config/web",
    "erase config/db --dry-run",
    "erase --prefix customers/4711/ --admin-key admin.pem",
    "export --format ndjson",
    "export prices/ --at 24h",
    "export stock/ --format csv",
    "export config/ --dir ./exported",
    "forks config/web --export fork.proof",
    "get config/web",
    "get config/web /replicas --at 24h",
    "grant shop-2 --role admin",
    "history config/web --graph",
    "history --author shop-2 --since 24h",
    "id --data-dir /var/lib/starling",
    "apply ./config --prefix config/ --prune",
    "apply ./config --prefix config/ --prune --dry-run",
    "import ./config --prefix config/",
    "import products.ndjson --key-field sku --dry-run",
    "import shops.csv --key-field id --prefix shops/",
    "import etcd.json --format etcd",
    "import prices.csv --key-field sku --prefix prices/ --dry-run --diff",
    "inc stats /visits 1",
    r#"insert config/web /hosts/- '"web-3"'"#,
    "invite --role writer --uses 1 --expires 24h",
    r#"join "$TICKET""#,
    "lab up",
    "lab cut east west",
    "lab on east-0 inc stock/tea /n -1",
    "lab slow east west 200ms",
    "lab run mine.toml -- pytest",
    "log-level debug",
    "ls config/ --long",
    "ls svc/ --where '@.port == 80' --values",
    "members --state away",
    "peers add hub.example.org:4710",
    "peers block shop-2",
    r#"put config/web '{"replicas":3}'"#,
    "put config/web @web.json --confirm 2",
    "put config/web @web.json --confirm-from 'west-*'",
    r#"put svc/web/host-1 '{"port":80}' --ttl 30s"#,
    "quarantine --fail-if-any",
    "readmit config/web 3f9a1c",
    "readmit --all --dry-run",
    "readmit --author shop-2 --prefix sales/",
    r#"register svc/web/host-1 '{"port":80}' --ttl 30s --check 'curl -fs localhost'"#,
    "resolve config/web /replicas 5",
    "restore node.backup --data-dir /var/lib/starling",
    "revert config/web --to 1h --dry-run",
    "revert --prefix prices/ --to 2026-01-31T12:00:00Z",
    "revoke shop-7 --dry-run",
    "revoke --away-for 30d --keep-invite",
    "rm config/web",
    "rm --prefix tmp/ --dry-run",
    "set config/web /replicas 5",
    r#"set config/web /colour '"blue"'"#,
    "space create shops",
    "space init shops --out secrets",
    "space bootstrap --admin-key secrets/admin.pem --out secrets/bootstrap-2",
    "space retention 30d --keeper hub-1 --keeper hub-2 --expire sales/=400d",
    "space retention",
    "space leave shops --dry-run",
    "splice notes /body 0 0 Hello",
    "status --all",
    "status --check",
    "sync config/ --to /etc/app/conf.d --exec 'systemctl reload app'",
    "sync svc/web/ --template web.j2 --to /etc/nginx/web.conf --exec 'nginx -s reload'",
    "sync sales/ --to sales.db --sqlite --index /sku",
    "sql sales/ 'select space, count(*) from docs group by 1'",
    "token create till --role writer --prefix sales/ --expires 30d",
    "token revoke till",
    "ui --port 4780",
    "undo 3f9a1c",
    "undo u5f0c9a1b22d7e840 --dry-run",
    "undo --author shop-7 --since 48h",
    "up --name hub",
    r#"up --name shop-1 --profile wan --join "$TICKET""#,
    "verify --repair",
    "wait config/web --nodes 3 --timeout 1m",
];

/// Groups the command list and appends each command's examples to its help.
pub(crate) fn extend(command: Command) -> Command {
    let template = template(&command);
    command.help_template(template).mut_subcommands(with_examples)
}

/// The help that fits on one screen.
pub(crate) fn overview(command: &Command) -> StyledStr {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let mut text = format!(
        "Starling is a leaderless, replicated JSON document store.\n\n{header}Usage:{header:#} starling [OPTIONS] <COMMAND>\n\n"
    );
    for sub in EVERYDAY.iter().filter_map(|name| command.find_subcommand(name)) {
        let _ = writeln!(text, "  {literal}{:9}{literal:#}  {}", sub.get_name(), summary(sub));
    }
    text += "\nNew here? `starling lab up` starts five nodes on this machine.\n\
             `starling --help` lists all commands; `starling COMMAND --help` explains one.\n";
    text.into()
}

/// Gives each command its own copy of the global options, with brief help. It still accepts those that it ignores, but
/// does not list them.
pub(crate) fn shorten_global_options(command: Command) -> Command {
    let globals = Vec::from_iter(command.get_arguments().filter(|arg| arg.is_global_set()).cloned());
    command.mut_subcommands(|sub| with_global_options(sub, "", &globals))
}

fn with_global_options(command: Command, parent: &str, globals: &[Arg]) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let copies = GLOBAL_OPTIONS.iter().filter_map(|(id, used_from, help)| {
        let arg = globals.iter().find(|arg| arg.get_id() == id)?.clone();
        Some(arg.help(help).long_help(None).hide(scope(&path) < *used_from))
    });
    command.args(copies).mut_subcommands(|sub| with_global_options(sub, &path, globals))
}

/// The layout of the top-level help. Commands in no group are listed last, so that none is ever hidden.
fn template(command: &Command) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let visible = || command.get_subcommands().filter(|sub| !sub.is_hide_set());
    let width = visible().map(|sub| sub.get_name().len()).max().unwrap_or_default();
    let row = |name: &str, summary: &str| format!("  {literal}{name:width$}{literal:#}  {summary}\n");
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let other: Vec<_> = visible().map(Command::get_name).filter(|name| !is_grouped(name)).collect();

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (group, names) in GROUPS.iter().copied().chain([("Other", other.as_slice())]) {
        let _ = writeln!(text, "\n{header}{group} commands:{header:#}");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            text += &row(sub.get_name(), &summary(sub));
        }
    }
    text += &row("help", "Show the help of a command");
    let _ = write!(text, "\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    text
}

fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    command.get_visible_aliases().fold(about, |text, alias| format!("{text} [alias: {alias}]"))
}

fn with_examples(command: Command) -> Command {
    let own = EXAMPLES.iter().filter(|line| line.split(' ').next() == Some(command.get_name()));
    let lines: Vec<_> = own.map(|line| format!("  starling {line}")).collect();
    if lines.is_empty() {
        return command;
    }
    let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command.after_help(format!("{before}Examples:\n{}", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::command;

    #[test]
    fn every_example_parses_and_appears_in_its_help() {
        for example in EXAMPLES {
            let words: Vec<_> = example
                .split('\'')
                .enumerate()
                .flat_map(|(index, part)| {
                    let is_quoted = index % 2 == 1;
                    if is_quoted { vec![part] } else { part.split_whitespace().collect() }
                })
                .collect();
            if let Err(error) = command().try_get_matches_from(["starling"].iter().chain(&words)) {
                panic!("{example}: {error}");
            }
            let help = command().find_subcommand_mut(words[0]).unwrap().render_long_help().to_string();
            assert!(help.contains(example), "{help}");
        }
    }

    #[test]
    fn the_overview_fits_on_one_screen_and_no_listed_command_overflows_it() {
        let overview = overview(&command()).to_string();
        assert!(EVERYDAY.iter().all(|name| overview.contains(&format!("\n  {name}  "))), "{overview}");
        assert!(overview.lines().count() < 24, "{overview}");
        let all = command().term_width(80).render_long_help().to_string();
        assert_eq!(
            Vec::from_iter(overview.lines().chain(all.lines()).filter(|line| line.len() > 80)),
            [""; 0]
        );
    }

    #[test]
    fn a_command_lists_only_the_global_options_that_it_uses_and_accepts_all() {
        for (words, listed) in [("sim list", 1), ("config show", 2), ("space list", 5), ("space show", 6)] {
            let line = format!("starling {words} --node n --space s --data-dir d --help");
            let help = command().try_get_matches_from(line.split(' ')).expect_err("help").to_string();
            let (_, options) = help.split_once("Global options:").expect(&help);
            assert_eq!(options.matches("[env: ").count(), listed, "{help}");
        }
    }

    #[test]
    fn the_top_level_help_lists_every_command_once() {
        let mut command = command();
        let help = command.render_help().to_string();
        let grouped = GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
        let defined = command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(Command::get_name);
        for name in defined.chain(grouped) {
            assert_eq!(help.matches(&format!("\n  {name}  ")).count(), 1, "{name} in\n{help}");
        }
        assert!(help.contains("--data-dir") && help.contains("Exit codes"), "{help}");
    }
}
