//! Runs the `console` blocks of each guide in order, on a terminal against real nodes, and compares the output with
//! the guide. `docs/internals/testing.md` describes the blocks and their scripts.

pub mod examples;
pub mod inspecting;
mod script;
mod shell;
mod transcript;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use self::script::Script;
use self::shell::Shell;
use self::transcript::Step;
use crate::support::expected_output::Hashes;

/// Time for which a command may run, or may take to show the guide's output.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

/// Runs a page with its script, and reports every command that differs.
fn check(page: &str) {
    let page = root().join(page);
    let name = page.with_extension("sh").file_name().expect("a file").to_ascii_lowercase();
    let scripts = root().join("cli/tests/starling/manual/pages");
    let mut script = Script::parse(&fs::read_to_string(scripts.join(name)).expect("the page's script"));
    let steps = transcript::steps(&fs::read_to_string(&page).expect("the page"));
    assert!(!steps.is_empty(), "the page shows no command");

    if let Some(program) =
        script.programs().find(|program| Command::new(program).arg("--help").output().is_err())
    {
        return crate::support::skip::skip(program, "the page uses it");
    }
    let mut shell = Shell::start(root(), &page);
    let mut hashes = Hashes::default();
    let mut differences = 0;
    shell.prepare(&script.setup);
    for step in &steps {
        let hook = script.take_hook(&step.command).unwrap_or_default();
        shell.prepare(&hook.commands);
        if let Err(report) = run(&mut shell, &mut hashes, step, &hook) {
            println!("{}$ {}\n{report}\n", step.host, step.command);
            differences += 1;
        }
    }
    shell.prepare(&script.finish());
    shell.assert_outputs_fit();
    assert_eq!(differences, 0, "the commands above differ from {}", page.display());
}

fn run(shell: &mut Shell, hashes: &mut Hashes, step: &Step, hook: &script::Hook) -> Result<(), String> {
    let command = Vec::from_iter(step.command.split(' ').map(|word| hashes.translated(word))).join(" ");
    let deadline = Instant::now() + TIMEOUT;
    if step.is_interrupted {
        shell.start_command(&step.host, &command);
    }
    loop {
        let (code, printed) =
            if step.is_interrupted { shell.peek() } else { shell.run(&step.host, &command) };
        let is_right = code == step.exit && hashes.matches(&step.output, &printed);
        if is_right || !(hook.settles || step.is_interrupted) || Instant::now() > deadline {
            if step.is_interrupted {
                shell.prepare("interrupt");
            }
            return if is_right { Ok(()) } else { Err(format!("{printed}(exit {code})")) };
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(#[test]
        fn $test() {
            check($page);
        })*
    };
}

pages! {
    readme: "README.md",
    applications: "docs/build/applications.md",
    blocklist: "docs/build/blocklist.md",
    bundles: "docs/build/bundles.md",
    clients: "docs/build/clients.md",
    deploying: "docs/build/deploying.md",
    files: "docs/build/files.md",
    flags: "docs/build/flags.md",
    import_export: "docs/build/import-export.md",
    rust: "docs/build/rust.md",
    sql: "docs/build/sql.md",
    transactions: "docs/build/transactions.md",
    guarantees: "docs/concepts/guarantees.md",
    membership: "docs/concepts/membership.md",
    merging: "docs/concepts/merging.md",
    model: "docs/concepts/model.md",
    backup: "docs/operate/backup.md",
    containers: "docs/operate/containers.md",
    forming: "docs/operate/forming.md",
    install: "docs/operate/install.md",
    lost_hub: "docs/operate/lost-hub.md",
    monitoring: "docs/operate/monitoring.md",
    networks: "docs/operate/networks.md",
    operating: "docs/operate/operating.md",
    recovery: "docs/operate/recovery.md",
    remote_api: "docs/operate/remote-api.md",
    removing_hosts: "docs/operate/removing-hosts.md",
    retention: "docs/operate/retention.md",
    security: "docs/operate/security.md",
    sites: "docs/operate/sites.md",
    troubleshooting: "docs/operate/troubleshooting.md",
    upgrading: "docs/operate/upgrading.md",
    lab: "docs/simulate/lab.md",
    simulation: "docs/simulate/simulation.md",
    from_etcd: "docs/start/from-etcd.md",
    many_sites: "docs/start/many-sites.md",
    tutorial: "docs/start/tutorial.md",
}

#[test]
fn every_guide_with_a_console_block_is_run() {
    for folder in ["start", "concepts", "build", "operate", "simulate"] {
        for entry in fs::read_dir(root().join("docs").join(folder)).expect("a folder") {
            let path = entry.expect("a page").path();
            let has_steps = !transcript::steps(&fs::read_to_string(&path).expect("a page")).is_empty();
            assert_eq!(PAGES.iter().any(|page| path.ends_with(page)), has_steps, "{}", path.display());
        }
    }
}
