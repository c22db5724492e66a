"""Reads the code blocks of the manual's pages, for checks that run them."""

import re
from pathlib import Path

BLOCK = re.compile(r"```(\w*)\n(.*?)```", re.DOTALL)
# A prompt such as `$` or `east-1$`, then a command with its continuation lines.
COMMAND = re.compile(r"^ *[\w-]*\$ ((?:.*\\\n)*.*\n)", re.MULTILINE)


def code_blocks(page: Path) -> list[str]:
    """Returns the page's code blocks. A `console` block loses its prompts and output."""
    blocks = BLOCK.findall(page.read_text())
    return ["".join(COMMAND.findall(text)) if language == "console" else text for language, text in blocks]
