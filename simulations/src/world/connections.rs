//! The table of open simulated connections, indexed by number because every frame in flight needs a lookup.

use super::event::Parcel;
use super::link::Direction;

/// A connection between two processes. Direction 0 runs from the first end to the second.
pub(super) struct Connection {
    pub(super) ends: [usize; 2],
    pub(super) processes: [u64; 2],
    pub(super) ways: [Direction; 2],
    /// Frames that a partition is holding back, per direction.
    pub(super) stalled: [Vec<Parcel>; 2],
    /// Set while either direction is blocked. The number identifies the outage, so stale timeouts can be ignored.
    pub(super) cut: Option<u64>,
}

impl Connection {
    /// Returns the index of the direction that starts at `node`, and the node at the other end.
    pub(super) fn way_from(&self, node: usize) -> (usize, usize) {
        let way = usize::from(self.ends[0] != node);
        (way, self.ends[1 - way])
    }
}

/// All connections, numbered from 1 in order of creation.
#[derive(Default)]
pub(super) struct Connections {
    /// Connection `n` is at index `n - 1`. A closed connection leaves `None`.
    made: Vec<Option<Box<Connection>>>,
    /// Number of connection outages so far.
    silences: u64,
}

impl Connections {
    fn place(number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(1)?).ok()
    }

    pub(super) fn get(&self, number: u64) -> Option<&Connection> {
        self.made.get(Self::place(number)?)?.as_deref()
    }

    /// Returns the index of a connection's direction that starts at `node`, and the node at the other end.
    pub(super) fn way_from(&self, node: usize, number: u64) -> Option<(usize, usize)> {
        self.get(number).map(|held| held.way_from(node))
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Connection> {
        self.made.get_mut(Self::place(number)?)?.as_deref_mut()
    }

    /// Adds a connection and returns its number.
    pub(super) fn add(&mut self, connection: Connection) -> u64 {
        self.made.push(Some(Box::new(connection)));
        self.made.len() as u64
    }

    /// Marks a connection as blocked. Returns its first end and the outage's number.
    pub(super) fn mark_blocked(&mut self, number: u64) -> Option<(usize, u64)> {
        self.silences += 1;
        let silence = self.silences;
        let held = self.get_mut(number)?;
        held.cut = Some(silence);
        Some((held.ends[0], silence))
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Box<Connection>> {
        self.made.get_mut(Self::place(number)?)?.take()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Connection)> {
        let made = self.made.iter().enumerate();
        made.filter_map(|(place, held)| Some((place as u64 + 1, held.as_deref()?)))
    }
}
