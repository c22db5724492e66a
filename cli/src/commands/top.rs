//! `starling top`: a live terminal dashboard.

mod draw;
mod event;
mod feed;
mod roster;
mod state;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal as _};
use std::pin::pin;
use std::time::{Duration, Instant};

use clap::Args;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{
    self as terminal_event, Event as Input, KeyCode, KeyEventKind, KeyModifiers,
};
use starling_api::ExitCode as Exit;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;
use draw::{Palette, draw};
use event::{Event, Key};
use state::State;

/// Interval between redraws. A key press redraws immediately.
const REDRAW_PERIOD: Duration = Duration::from_millis(500);

/// Capacity of the event queue. The feed waits when it is full.
const EVENTS_MAX: usize = 256;

/// Capacity of the key press queue.
const KEYS_MAX: usize = 16;

/// Show a live dashboard of this node and its peers.
///
/// Shows members, lag, throughput, changing documents, connections, protocol violations and document history.
/// Keys are listed on the last line. Reconnects if the node restarts. Respects NO_COLOR.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {}

pub(crate) async fn run(global: &Global, _args: TopArgs, out: &mut Output) -> Outcome {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Err(Failure::usage("top needs a terminal")
            .next("in scripts, use `starling status`, `members`, `peers` or `watch` with --output json"));
    }
    let session = Session::open(global)?;
    // The largest space usually has every host.
    let largest = session.client.spaces().await?.items.into_iter().rev().max_by_key(|space| space.members);
    let space = match largest.filter(|_| global.space.is_none()) {
        Some(space) => space.id,
        None => session.client.space(&session.space().await?).await?.id,
    };
    let palette = Palette { colour: out.is_coloured() };
    let mut signals = Signals::listen().map_err(|error| cannot(&error))?;
    let mut screen = Screen::open().map_err(|error| cannot(&error))?;
    let mut keys = keys();
    let (events, mut happened) = mpsc::channel(EVENTS_MAX);
    let (wants, wanted) = watch::channel(None);
    let mut feed = pin!(feed::run(&session.client, &space, events, wanted));
    let mut state = State::new(space.clone());
    let began = Instant::now();
    let mut redraws = tokio::time::interval(REDRAW_PERIOD);
    redraws.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(event) = happened.recv() => {
                state = state.after(event);
                continue;
            }
            pressed = keys.recv() => match pressed {
                Some(Pressed::Key(key)) => state = state.after(Event::Key { key }),
                Some(Pressed::Interrupt) => return Ok(Exit::Interrupted),
                #[cfg(debug_assertions)]
                Some(Pressed::Panic) => panic!("F12 was pressed, as a test does"),
                None => return Err(Failure::failed("cannot read from the terminal")),
            },
            _ = redraws.tick() => {}
            () = &mut feed => {}
            () = signals.received() => return Ok(Exit::Interrupted),
        }
        if state.ended {
            return Ok(Exit::Done);
        }
        let want = state.wanted();
        wants.send_if_modified(|wanted| std::mem::replace(wanted, want.clone()) != want);
        state = state
            .after(Event::Tick { now_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX) });
        screen.0.draw(|frame| draw(frame, &state, palette)).map_err(|error| cannot(&error))?;
    }
}

fn cannot(error: &io::Error) -> Failure {
    Failure::failed("cannot use the terminal").caused_by(error)
}

/// The terminal in raw mode. It is restored on drop, and before a panic message is printed.
struct Screen(DefaultTerminal);

impl Screen {
    fn open() -> io::Result<Self> {
        ratatui::try_init().map(Self).inspect_err(|_| ratatui::restore())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The cursor is shown again when the terminal itself is dropped.
        ratatui::restore();
    }
}

/// A keyboard input.
enum Pressed {
    Key(Key),
    /// Ctrl-C, which raises no signal in raw mode.
    Interrupt,
    /// Lets a test check that a panic restores the terminal.
    #[cfg(debug_assertions)]
    Panic,
}

/// Reads keys on a detached thread.
fn keys() -> mpsc::Receiver<Pressed> {
    let (to, keys) = mpsc::channel(KEYS_MAX);
    std::thread::spawn(move || {
        while let Ok(input) = terminal_event::read() {
            if let Some(pressed) = pressed(&input)
                && to.blocking_send(pressed).is_err()
            {
                return;
            }
        }
    });
    keys
}

fn pressed(input: &Input) -> Option<Pressed> {
    let Input::Key(pressed) = input else { return None };
    if pressed.kind == KeyEventKind::Release {
        return None;
    }
    let key = match pressed.code {
        KeyCode::Char('c') if pressed.modifiers.contains(KeyModifiers::CONTROL) => {
            return Some(Pressed::Interrupt);
        }
        KeyCode::Char('q') => Key::Quit,
        KeyCode::Tab => Key::NextPane,
        KeyCode::BackTab => Key::PreviousPane,
        KeyCode::Up | KeyCode::Char('k') => Key::Up,
        KeyCode::Down | KeyCode::Char('j') => Key::Down,
        KeyCode::PageUp => Key::PageUp,
        KeyCode::PageDown | KeyCode::Char(' ') => Key::PageDown,
        KeyCode::Home | KeyCode::Char('g') => Key::First,
        KeyCode::End | KeyCode::Char('G') => Key::Last,
        KeyCode::Enter | KeyCode::Right => Key::Open,
        KeyCode::Esc | KeyCode::Left | KeyCode::Backspace => Key::Close,
        #[cfg(debug_assertions)]
        KeyCode::F(12) => return Some(Pressed::Panic),
        _ => return None,
    };
    Some(Pressed::Key(key))
}

/// The signals that end `top`.
struct Signals([Signal; 3]);

impl Signals {
    fn listen() -> io::Result<Self> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [one, two, three] = kinds.map(signal);
        Ok(Self([one?, two?, three?]))
    }

    async fn received(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
