"""Fails unless every action and outcome took effect in the drills that are saved in a directory.

Usage: effects.py DIRECTORY [--allow-missed]

A few seeds need not reach the rare outcomes, so --allow-missed only lists them.
"""

import json
import sys
from collections import Counter
from pathlib import Path


def main(directory: Path, allow_missed: bool) -> None:
    counts: Counter[str] = Counter()
    for path in directory.rglob("*.json"):
        counts.update(json.loads(path.read_text())["effects"])
    if not counts:
        sys.exit(f"no drill is saved in {directory}")
    if missed := sorted(name for name, count in counts.items() if count == 0):
        print(f"never took effect in any drill: {', '.join(missed)}")
        sys.exit(0 if allow_missed else 1)
    name, count = counts.most_common()[-1]
    print(f"all {len(counts)} actions and outcomes took effect; the rarest is {name}: {count}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), "--allow-missed" in sys.argv[2:])
