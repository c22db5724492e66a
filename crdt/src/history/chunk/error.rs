//! The reasons for which the decoder rejects a chunk.

use crate::base::limits::{
    CHANGE_ACTORS_MAX, CHANGE_BYTES_MAX, CHANGE_COLUMNS_MAX, CHANGE_DEPENDENCIES_MAX,
    CHANGE_MESSAGE_BYTES_MAX, CHANGE_NAME_BYTES_MAX, CHANGE_OPS_MAX, CHANGE_PREDECESSORS_MAX,
    CHANGE_TIME_SECONDS_MAX, OP_COUNTER_MAX,
};

/// A change that the protocol rejects. It is always the sender's fault, and no state changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The change exceeds the size limit.
    #[error("a change of {bytes} bytes (maximum {CHANGE_BYTES_MAX})")]
    TooLong {
        /// Bytes given.
        bytes: usize,
    },
    /// The bytes end before the change does.
    #[error("the change is truncated")]
    Truncated,
    /// The first four bytes are not automerge's.
    #[error("not an automerge chunk: wrong magic bytes")]
    Magic,
    /// A deflated change. Its inflated size would be unbounded.
    #[error("compressed changes are not supported")]
    Compressed,
    /// A document, a bundle or an unknown type.
    #[error("a chunk of type {chunk_type} (expected type 1, a change)")]
    NotAChange {
        /// The type byte found.
        chunk_type: u8,
    },
    /// The checksum does not match the content.
    #[error("the checksum does not match the content")]
    Checksum,
    /// Bytes after the chunk's end.
    #[error("{bytes} bytes after the end of the chunk")]
    Trailing {
        /// Number of bytes left over.
        bytes: usize,
    },
    /// Bytes inside the chunk after its last column.
    #[error("{bytes} bytes after the last column")]
    ExtraBytes {
        /// Number of bytes left over.
        bytes: usize,
    },
    /// A number is not written in its shortest form, or does not fit its type.
    #[error("a number that is malformed or not in its shortest form")]
    Number,
    /// A text is not UTF-8.
    #[error("a text that is not UTF-8")]
    NotUtf8,
    /// More dependencies than allowed.
    #[error("{dependencies} dependencies (maximum {CHANGE_DEPENDENCIES_MAX})")]
    TooManyDependencies {
        /// Declared number of dependencies.
        dependencies: usize,
    },
    /// Dependencies are not sorted and distinct.
    #[error("dependencies that are not sorted and distinct")]
    DependencyOrder,
    /// An actor is not 16 bytes long.
    #[error("an actor of {bytes} bytes (expected 16)")]
    ActorLength {
        /// Bytes found.
        bytes: usize,
    },
    /// More other actors than allowed.
    #[error("{actors} other actors (maximum {CHANGE_ACTORS_MAX})")]
    TooManyActors {
        /// Declared number of actors.
        actors: usize,
    },
    /// Other actors are not sorted and distinct, or contain the change's own.
    #[error("other actors that are not sorted and distinct, or contain the author's own")]
    ActorOrder,
    /// An operation refers to an actor that the change does not list.
    #[error("actor index {place} is out of range")]
    UnknownActor {
        /// The index into the actor list.
        place: u64,
    },
    /// Sequence numbers start at 1.
    #[error("sequence number 0")]
    ZeroSequence,
    /// The first operation's counter is 0, or the last one's too large.
    #[error("operation counters starting at {start_op} (must be at least 1 and below {OP_COUNTER_MAX})")]
    OpCounter {
        /// Counter of the first operation.
        start_op: u64,
    },
    /// The claimed time is too far from 1970.
    #[error("a time of {seconds} s from 1970 (maximum {CHANGE_TIME_SECONDS_MAX} either way)")]
    Time {
        /// Seconds since 1970.
        seconds: i64,
    },
    /// The message is too long.
    #[error("a message of {bytes} bytes (maximum {CHANGE_MESSAGE_BYTES_MAX})")]
    MessageTooLong {
        /// Declared length in bytes.
        bytes: usize,
    },
    /// More columns than allowed.
    #[error("{columns} columns (maximum {CHANGE_COLUMNS_MAX})")]
    TooManyColumns {
        /// Declared number of columns.
        columns: usize,
    },
    /// A column is deflated.
    #[error("a compressed column")]
    CompressedColumn,
    /// A column that this protocol version does not define.
    #[error("column {spec} is unknown")]
    UnknownColumn {
        /// The column's specification number.
        spec: u64,
    },
    /// Columns are not sorted and distinct, or one is empty.
    #[error("columns that are not sorted, distinct and non-empty")]
    ColumnOrder,
    /// A column does not have one row per operation, or does not have the declared bytes.
    #[error("column {spec} does not match the number of operations")]
    ColumnRows {
        /// The column's specification number.
        spec: u64,
    },
    /// More operations than allowed.
    #[error("more than {CHANGE_OPS_MAX} operations")]
    TooManyOps,
    /// The names used by the operations exceed their total size limit.
    #[error("field names totalling {bytes} bytes (maximum {CHANGE_NAME_BYTES_MAX})")]
    Names {
        /// Total bytes of the names, counting every use.
        bytes: u64,
    },
    /// More predecessors than allowed.
    #[error("more than {CHANGE_PREDECESSORS_MAX} predecessors")]
    TooManyPredecessors,
}

impl ChunkError {
    /// A short, stable name for metrics, logs and the response to the sender.
    pub fn code(&self) -> &'static str {
        match self {
            Self::TooLong { .. } => "change-too-long",
            Self::Truncated => "change-truncated",
            Self::Magic => "change-magic",
            Self::Compressed => "change-compressed",
            Self::NotAChange { .. } => "not-a-change",
            Self::Checksum => "change-checksum",
            Self::Trailing { .. } => "change-trailing",
            Self::ExtraBytes { .. } => "change-extra-bytes",
            Self::Number => "change-number",
            Self::NotUtf8 => "change-not-utf8",
            Self::TooManyDependencies { .. } => "change-dependencies",
            Self::DependencyOrder => "change-dependency-order",
            Self::ActorLength { .. } => "change-actor-length",
            Self::TooManyActors { .. } => "change-actors",
            Self::ActorOrder => "change-actor-order",
            Self::UnknownActor { .. } => "change-actor-unknown",
            Self::ZeroSequence => "change-sequence",
            Self::OpCounter { .. } => "change-op-counter",
            Self::Time { .. } => "change-time",
            Self::MessageTooLong { .. } => "change-message",
            Self::TooManyColumns { .. } => "change-columns",
            Self::CompressedColumn => "change-column-compressed",
            Self::UnknownColumn { .. } => "change-column-unknown",
            Self::ColumnOrder => "change-column-order",
            Self::ColumnRows { .. } => "change-column-rows",
            Self::TooManyOps => "change-ops",
            Self::TooManyPredecessors => "change-predecessors",
            Self::Names { .. } => "change-names",
        }
    }
}
