"""The commands of a page with their sample output, and the comparison of a sample with real output."""

import re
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
    blocks = [Block(text.count("\n", 0, match.start()) + 1, match["commands"], match["sample"]) for match in BLOCK.finditer(text)]
    assert text.count("```sh\n") == len(blocks), f"{page} has indented commands, which would not be run"
    assert text.count("```text\n") == sum(block.sample is not None for block in blocks), f"{page} has a sample that follows no command"
    return blocks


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
