"""The result of a transaction: several writes that the node stores together or not at all."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class TransactionResult:
    """The outcome of one line."""

    name: str
    heads: list[str]
    changed: bool


@dataclass(frozen=True)
class Transaction:
    """A transaction that is durable on the node."""

    # The ID that `starling undo` takes.
    unit: str
    # One for each line, in order.
    results: list[TransactionResult]
    # None without `confirm`. False only in the result of an `Unconfirmed`.
    confirmed: bool | None


def parse_transaction(answer: dict[str, Any]) -> Transaction:
    results = [TransactionResult(result["doc"], result["heads"], result["changed"]) for result in answer["results"]]
    return Transaction(answer["unit"], results, answer.get("confirmed", {}).get("satisfied"))
