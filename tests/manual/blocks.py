"""The commands of a page with their sample output, and the comparison of a sample with real output."""

import math
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
BLOCK = re.compile(r"^```sh\n(?P<commands>.*?)^```\n(?:\n```text\n(?P<sample>.*?)^```\n)?", re.MULTILINE | re.DOTALL)
OMISSION = "..."
# What differs between two runs, in the order of replacement.
VARIABLE = [
    (re.compile(r"(?=\S*[A-Z])[A-Za-z0-9+/=_-]{20,}"), "#"),  # Access keys, secrets and hashes.
    (re.compile(r"[+-]?\w*\d\w*|\b[a-f]{8,}\b"), "#"),
    (re.compile(r"(?<= )-(?= |$)"), "#"),  # A figure that is not known yet.
    (re.compile(r"#([.,:-]?#)+"), "#"),
    (re.compile(r"# ([KMGT]i?B|B|bytes?|[µm]?s|min|h)\b"), "#"),
    (re.compile(r"#( #)+"), "#"),
    (re.compile(r"\bare\b"), "is"),
    (re.compile(r"\bhave\b"), "has"),
    (re.compile(r"(ies|y|s)\b"), ""),  # Plurals.
]


@dataclass
class Block:
    # The block's position on its page, from 0.
    number: int
    line: int
    commands: str
    sample: str | None

    def missing_from(self, output: str) -> list[str]:
        """The sample's lines that the output does not have in the same form. A sample may leave out lines, and the end of a line."""
        printed = {form(line) for line in output.splitlines()}

        def is_printed(line: str) -> bool:
            if line.endswith(OMISSION):
                return any(real.startswith(form(line.removesuffix(OMISSION))) for real in printed)
            return not line or form(line) in printed

        return [line for line in (self.sample or "").splitlines() if not is_printed(line)]


def read(page: str) -> list[Block]:
    text = (DOCS / page).read_text()
    matches = enumerate(BLOCK.finditer(text))
    blocks = [Block(number, text.count("\n", 0, match.start()) + 1, match["commands"], match["sample"]) for number, match in matches]
    assert text.count("```sh\n") == len(blocks), f"{page} has indented commands, which would not be run"
    assert text.count("```text\n") == sum(block.sample is not None for block in blocks), f"{page} has a sample that follows no command"
    return blocks


def read_part(name: str, names: Iterable[str]) -> list[Block]:
    """The blocks of the scenario `PAGE` or `PAGE#HEADING`, which end where the next of `names` begins on that page."""
    page = page_of(name)
    start = first_line(name)
    starts = [first_line(other) for other in names if page_of(other) == page]
    assert 0 in starts, f"no scenario begins at the top of {page}"
    end = min((line for line in starts if line > start), default=math.inf)
    blocks = [block for block in read(page) if start < block.line < end]
    assert blocks, f"{name} has no commands"
    return blocks


def page_of(name: str) -> str:
    return name.partition("#")[0]


def first_line(name: str) -> int:
    page, _, fragment = name.partition("#")
    if not fragment:
        return 0
    lines = (DOCS / page).read_text().splitlines()
    found = [number for number, line in enumerate(lines, 1) if line.startswith("##") and anchor(line) == fragment]
    assert len(found) == 1, f"{page} has {len(found)} headings for #{fragment}"
    return found[0]


def anchor(heading: str) -> str:
    return re.sub(r"[^\w-]", "", heading.lstrip("# ").lower().replace(" ", "-"))


def fill_sample(page: str, number: int, output: str) -> None:
    text = (DOCS / page).read_text()
    start, end = list(BLOCK.finditer(text))[number].span("sample")
    sample = "".join(f"{line.rstrip()}\n" for line in output.strip("\n").splitlines())
    (DOCS / page).write_text(text[:start] + sample + text[end:])


def form(line: str) -> str:
    line = " ".join(line.split())
    for pattern, replacement in VARIABLE:
        line = pattern.sub(replacement, line)
    return line
