//! Replays recorded events, and checks the resulting state and its rendering at three sizes.

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use ratatui::style::Color;

use super::draw::{Palette, draw};
use super::event::{Event, Key, Metrics};
use super::state::{Pane, State};

/// A minute at the node `harbour`: changes, a hostile name, a member away, offences, and the node lost.
const RECORDED: &str = include_str!("recorded.ndjson");

/// The node came back, and a document's history was opened.
const HISTORY: &str = include_str!("history.ndjson");

fn played(recorded: &[&str]) -> State {
    let lines = recorded.iter().flat_map(|text| text.lines());
    let events = lines.map(|line| serde_json::from_str::<Event>(line).expect("a recorded event"));
    events.fold(State::new("a".repeat(64)), State::after)
}

fn pressed(state: State, keys: &[Key]) -> State {
    keys.iter().fold(state, |state, key| state.after(Event::Key { key: *key }))
}

fn drawn(state: &State, (width, height): (u16, u16), colour: bool) -> Buffer {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a terminal in memory");
    terminal.draw(|frame| draw(frame, state, Palette { colour })).expect("memory takes everything");
    terminal.backend().buffer().clone()
}

fn text(buffer: &Buffer) -> String {
    let width = usize::from(buffer.area.width);
    let lines =
        buffer.content.chunks(width).map(|row| row.iter().map(|cell| cell.symbol()).collect::<String>());
    lines.map(|line| line.trim_end().to_owned() + "\n").collect()
}

const SIZES: [(u16, u16); 3] = [(80, 24), (40, 12), (200, 60)];

#[test]
fn recorded_events_lead_to_one_state() {
    let state = played(&[RECORDED]);
    assert_eq!(state, played(&[RECORDED]));
    assert_eq!(state.hottest()[0].0, "config/web");
    assert_eq!(state.hottest()[0].1.changes, 6);
    assert_eq!(state.past, [10, 2], "of the two seconds between three readings");
    assert_eq!((state.rates.written, state.rates.admitted), (0.0, 2.0));
    let offences: Vec<_> =
        state.offences.iter().map(|offence| (offence.what.as_str(), offence.count)).collect();
    assert_eq!(
        offences,
        [("malformed message", 1), ("rejected data: bad signature", 1), ("malformed message", 2)]
    );
    let lost = state.lost.as_ref().expect("the node is lost");
    assert_eq!((lost.0, lost.1.contains("api.sock")), (2_000, true), "the first reason stays");
    assert_eq!(state.after(Event::Back).lost, None);
}

#[test]
fn every_size_shows_what_matters() {
    let state = played(&[RECORDED]);
    for size in SIZES {
        let shown = text(&drawn(&state, size, true));
        for expected in ["harbour", "no response for 2 s", "config/web", "q quit"] {
            assert!(shown.contains(expected), "{expected} at {size:?}:\n{shown}");
        }
    }
    for size in [SIZES[0], SIZES[2]] {
        let shown = text(&drawn(&state, size, true));
        for expected in [
            "4 members",
            "away",
            "in sync",
            "50 behind",
            "2 connected",
            "to quic",
            "blocked 42 s",
            "malformed message",
            "0 from here, 2 from others",
            "(deleted)",
            "fleet: 12 documents",
        ] {
            assert!(shown.contains(expected), "{expected} at {size:?}:\n{shown}");
        }
    }
}

#[test]
fn header_parts_and_byte_counts_show_only_if_they_fit() {
    let state = played(&[RECORDED]);
    let first = |size| text(&drawn(&state, size, true)).lines().next().map(str::to_owned);
    let start = "harbour  fleet: 12 documents, 340 changes  2 peers";
    assert_eq!(first((50, 24)).as_deref(), Some(start));
    assert_eq!(first((80, 24)), Some(format!("{start}  store 1.2 MiB  free 34.0 GiB")));
    assert_eq!(first((120, 24)), Some(format!("{start}  store 1.2 MiB  free 34.0 GiB  up 1 min 2 s  0.1.0")));
    let shows_bytes = |size| text(&drawn(&state, size, true)).contains("1.5 MiB    2.0 KiB");
    assert!(!shows_bytes(SIZES[0]) && shows_bytes(SIZES[2]));
}

#[test]
fn a_small_terminal_shows_one_pane_and_tab_leads_to_the_others() {
    let state = played(&[RECORDED]);
    let mut seen = Vec::new();
    let mut now = state;
    for expected in ["documents that change", "4 members", "mesh:", "protocol errors", "changes a second"] {
        let shown = text(&drawn(&now, SIZES[1], true));
        assert!(shown.contains(expected), "{expected}:\n{shown}");
        seen.push(now.pane);
        now = pressed(now, &[Key::NextPane]);
    }
    assert_eq!(now.pane, Pane::Documents, "around");
    assert_eq!(seen.len(), 5);
    assert_eq!(pressed(now, &[Key::PreviousPane]).pane, Pane::Throughput);
}

#[test]
fn protocol_errors_have_a_pane_only_if_there_are_some() {
    let troubled = played(&[RECORDED]);
    let mut calm = troubled.clone();
    calm.offences.clear();
    for size in [(80, 24), (160, 40)] {
        let shown = text(&drawn(&troubled, size, false));
        assert!(
            shown.contains(" protocol errors ") && shown.contains("rejected data: bad signature"),
            "{shown}"
        );
        assert!(!shown.contains("offence"), "{shown}");
        let shown = text(&drawn(&calm, size, false));
        assert_eq!((shown.matches('┌').count(), shown.contains("protocol errors")), (4, false), "{shown}");
    }
    let next = pressed(calm, &[Key::NextPane; 3]);
    assert_eq!(next.pane, Pane::Throughput);
    assert_eq!(pressed(next, &[Key::PreviousPane]).pane, Pane::Peers);
}

#[test]
fn what_others_wrote_cannot_steer_the_terminal() {
    for state in [played(&[RECORDED]), played(&[RECORDED, HISTORY])] {
        for size in SIZES {
            let buffer = drawn(&state, size, true);
            let steers = |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}');
            assert!(buffer.content.iter().all(|cell| !cell.symbol().contains(steers)), "{size:?}");
        }
    }
    let shown = text(&drawn(&played(&[RECORDED]), SIZES[2], true));
    assert!(shown.contains("notes/\\u{1b}]0;owned\\u{7}"), "{shown}");
}

#[test]
fn without_colour_there_is_none() {
    let coloured = |colour| {
        let states = [played(&[RECORDED]), played(&[RECORDED, HISTORY])];
        let buffers: Vec<_> = states.iter().map(|state| drawn(state, SIZES[0], colour)).collect();
        buffers
            .iter()
            .flat_map(|buffer| &buffer.content)
            .any(|cell| (cell.fg, cell.bg) != (Color::Reset, Color::Reset))
    };
    assert!(coloured(true));
    assert!(!coloured(false));
}

#[test]
fn a_history_is_opened_scrolled_refreshed_and_closed() {
    let state = played(&[RECORDED, HISTORY]);
    assert_eq!(state.wanted(), Some(("config/web".to_owned(), 0)));
    for size in SIZES {
        let shown = text(&drawn(&state, size, true));
        for expected in ["history of config/web", "c0c0c0c0c0c0  ship", "set /colour to", "Esc back"] {
            assert!(shown.contains(expected), "{expected} at {size:?}:\n{shown}");
        }
    }
    assert!(text(&drawn(&state, SIZES[0], true)).contains("older changes: starling history"));
    let last = pressed(state.clone(), &[Key::Last, Key::Down, Key::PageDown]);
    assert!(text(&drawn(&last, SIZES[0], true)).contains("line 5 of 5"));
    let top = last.open.as_ref().map(|open| open.top);
    assert_eq!(top, Some(4), "never past the end");
    let change = RECORDED.lines().find(|line| line.contains("config/web")).expect("a change");
    let again = state.clone().after(serde_json::from_str(change).expect("an event"));
    assert_eq!(again.wanted(), Some(("config/web".to_owned(), 1)), "it is asked for again");
    assert_eq!(pressed(state, &[Key::Close]).wanted(), None);
}

#[test]
fn keys_never_leave_what_there_is() {
    let state = played(&[RECORDED]);
    let last = pressed(state.clone(), &[Key::Last, Key::Down, Key::Down]);
    assert_eq!(last.row, state.hot.len() - 1);
    assert_eq!(pressed(last, &[Key::First, Key::Up]).row, 0);
    assert!(pressed(state, &[Key::Quit]).ended);
    let empty = pressed(State::default(), &[Key::Down, Key::Open, Key::Last, Key::PageUp]);
    assert_eq!((empty.row, empty.open), (0, None));
    for size in [(1, 1), (3, 2), (20, 5)] {
        drawn(&State::default(), size, true);
        drawn(&played(&[RECORDED, HISTORY]), size, true);
    }
}

#[test]
fn what_is_kept_is_bounded_and_cools() {
    let mut state = played(&[RECORDED]);
    let change = RECORDED.lines().find(|line| line.contains("config/web")).expect("a change");
    for number in 0..1_000 {
        let event = change.replace("config/web", &format!("d/{number}"));
        state = state.after(serde_json::from_str(&event).expect("an event"));
    }
    assert_eq!(state.hot.len(), 256);
    assert!(state.hot.contains_key("config/web"), "the hottest stays");
    for second in 0..1_000_u64 {
        let offences = [("malformed message".to_owned(), second + 10)].into();
        let figures = Metrics { offences, ..Metrics::default() };
        state = state.after(Event::Tick { now_ms: 5_000 + second * 1_000 }).after(Event::Metrics { figures });
    }
    assert_eq!((state.past.len(), state.offences.len()), (240, 64));
    assert!(state.hot.is_empty(), "nothing changed for long");
}

#[test]
fn of_fifty_members_those_in_trouble_come_first_and_are_counted() {
    let member = |n| {
        let state = if n == 47 { "away" } else { "alive" };
        serde_json::json!({"name": format!("shop{n}"), "key": "k", "role": "writer", "state": state, "changes": 1})
    };
    let items: Vec<_> = (1..=50).rev().map(member).collect();
    let list = serde_json::from_value(serde_json::json!({ "items": items })).expect("members");
    let mut state = played(&[RECORDED]).after(Event::Members { list });
    state.offences.clear();
    let shown = text(&drawn(&state, SIZES[0], false));
    let places = ["50 members, 1 away", "shop47", "shop1 ", "shop2 ", "shop12 "].map(|part| shown.find(part));
    assert!(places[0].is_some() && places.is_sorted(), "{shown}");
    assert!(shown.contains("unknown") && !shown.contains("behind"), "{shown}");
}
