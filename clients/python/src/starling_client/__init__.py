"""A client for the HTTP API of a Starling node. Start with `Space`."""

from .batch import BatchResult
from .changes import Change
from .confirmation import Confirmation
from .conflicts import Conflict, ConflictValue
from .errors import BatchFailed, Refused, StarlingError, Unavailable, Unconfirmed, Waiting
from .follower import Follower
from .lab import Lab, LabCopy, LabLink, LabNode, LabStatus
from .replication import Freshness
from .space import CommitOptions, Document, Item, Space, WriteOptions, Written
from .transaction import Transaction, TransactionResult
from .watch import Watch, WatchEvent

__all__ = [
    "BatchFailed",
    "BatchResult",
    "Change",
    "CommitOptions",
    "Confirmation",
    "Conflict",
    "ConflictValue",
    "Document",
    "Follower",
    "Freshness",
    "Item",
    "Lab",
    "LabCopy",
    "LabLink",
    "LabNode",
    "LabStatus",
    "Refused",
    "Space",
    "StarlingError",
    "Transaction",
    "TransactionResult",
    "Unavailable",
    "Unconfirmed",
    "Waiting",
    "Watch",
    "WatchEvent",
    "WriteOptions",
    "Written",
]
