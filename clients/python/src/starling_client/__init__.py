"""A client for the HTTP API of a Starling node. Start with `Space`."""

from .errors import Refused, StarlingError, Unavailable
from .follower import Follower
from .lab import Lab, LabCopy, LabLink, LabNode, LabStatus
from .space import Document, Item, Space, WriteOptions, Written

__all__ = [
    "Document",
    "Follower",
    "Item",
    "Lab",
    "LabCopy",
    "LabLink",
    "LabNode",
    "LabStatus",
    "Refused",
    "Space",
    "StarlingError",
    "Unavailable",
    "WriteOptions",
    "Written",
]
