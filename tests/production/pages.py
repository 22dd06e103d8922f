"""The code blocks of a page of the manual."""

import re
import textwrap
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
HEADING_OR_BLOCK = re.compile(r"^#+ (?:\d+\. )?(?P<heading>[^\n]+)|^ *```(?P<language>\w*)\n(?P<text>.*?)^ *```$", re.MULTILINE | re.DOTALL)


class Page:
    def __init__(self, name: str | Path) -> None:
        """`name` is a path below docs/, or an absolute one."""
        self.name = name
        # By heading, without its number, and language.
        self.blocks: dict[tuple[str, str], str] = {}
        heading = ""
        for match in HEADING_OR_BLOCK.finditer((DOCS / name).read_text()):
            if match["heading"]:
                heading = match["heading"]
            # Blocks of the language `text` show output.
            elif match["language"] != "text":
                key = heading, match["language"]
                self.blocks[key] = self.blocks.get(key, "") + textwrap.dedent(match["text"])

    def section(self, heading: str, language: str = "sh") -> str:
        """All blocks of one language under a heading."""
        assert (heading, language) in self.blocks, f"{self.name} has no {language} block under {heading!r}"
        return self.blocks[heading, language]


def split_before(commands: str, start: str) -> tuple[str, str]:
    """Splits commands at the one line that begins with `start`, so that the test can act in between."""
    assert commands.count(f"\n{start}") == 1, f"not exactly one line begins with {start!r}:\n{commands}"
    before, _, after = commands.partition(f"\n{start}")
    return before, start + after
