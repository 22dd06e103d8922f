"""Builds the manual as a searchable site with mdBook 0.5, and checks every link of the result.

    python3 site/build.py [DIRECTORY]        # target/manual by default

The pages are the repository's Markdown files. The sidebar comes from the index, docs/README.md, so there is no second list to maintain.
Source files that the pages link to are included as text, so the site needs no address of the repository.
"""

import argparse
import html
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parents[1]
README, INDEX, INTERNALS = Path("README.md"), Path("docs/README.md"), Path("docs/internals/README.md")
# Marks a stub, which only keeps a path working that a release prints. The site leaves stubs out.
MOVED = "This page has moved to"
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^):#\s]+)(?P<fragment>#[^)\s]*)?\)")
# Images, and JSON such as the OpenAPI description, which tools recognize by its name.
KEPT_SUFFIXES = (".png", ".svg", ".json")
# Every site of mdBook has this file.
MARKER = ".nojekyll"


def main() -> None:
    parser = argparse.ArgumentParser(description="Build the manual as a searchable site.")
    parser.add_argument("directory", nargs="?", type=Path, default=ROOT / "target/manual")
    site = parser.parse_args().directory.resolve()
    if not shutil.which("mdbook"):
        sys.exit("mdbook is not on the PATH; install it with `cargo install --locked mdbook`")
    if site.exists() and any(site.iterdir()) and not ((site / MARKER).exists() and (site / INDEX.with_suffix(".html")).exists()):
        sys.exit(f"{site} is not an earlier build of the manual, and mdBook would empty it; name a new directory")
    with tempfile.TemporaryDirectory() as book:
        source = Path(book, "src")
        pages = gather(source)
        (source / "SUMMARY.md").write_text(summary(pages), encoding="utf-8")
        shutil.copy(ROOT / "site/book.toml", book)
        subprocess.run(["mdbook", "build", book, "--dest-dir", site], check=True)
    if broken := broken_links(site, pages):
        sys.exit("\n".join(broken))
    print(f"{len(pages)} pages; open {site / 'index.html'}")


def gather(source: Path) -> set[Path]:
    """Copies the manual and everything that it links to. Returns the pages."""
    pages: set[Path] = set()
    waiting = [README, *(path.relative_to(ROOT) for path in ROOT.glob("docs/**/*.md") if MOVED not in read(path))]
    while waiting:
        page = waiting.pop()
        if page not in pages:
            pages.add(page)
            waiting += copy_page(page, source)
    return pages


def copy_page(page: Path, source: Path) -> list[Path]:
    """Copies a page with its images and source files. Returns the pages that it links to."""
    linked = []

    def rewrite(link: re.Match[str]) -> str:
        target = resolve(page, link["path"])
        if (ROOT / target).is_dir():
            return link["text"]
        if not (ROOT / target).exists():
            return link[0]
        if target.suffix == ".md":
            linked.append(target)
            return link[0]
        # A browser would download a source file under its own name instead of showing it.
        suffix = "" if target.suffix in KEPT_SUFFIXES else ".txt"
        write(source / f"{target}{suffix}", (ROOT / target).read_bytes())
        return f"[{link['text']}]({link['path']}{suffix})"

    write(source / page, LINK.sub(rewrite, read(ROOT / page)).encode())
    return linked


def summary(pages: set[Path]) -> str:
    lines = ["# Summary", "", f"[Entangle]({README})", f"[Index]({INDEX})"]
    rest = pages - {README, INDEX}
    for line in read(ROOT / INDEX).splitlines():
        if line.startswith("## "):
            lines += ["", line[1:], ""]
        elif link := first_cell(line):
            page = resolve(INDEX, link["path"])
            lines.append(f"- [{link['text']}]({page})")
            rest.discard(page)
    results = {page for page in rest if page.is_relative_to("bench/results")}
    project = {page for page in rest - results if not page.is_relative_to("docs")}
    lines += ["", "# The project", "", *map(entry, sorted(project)), entry(INTERNALS)]
    rest -= {INTERNALS, *results, *project}
    for link in filter(None, map(first_cell, read(ROOT / INTERNALS).splitlines())):
        page = resolve(INTERNALS, link["path"])
        # The pages of formats/ go below formats.md.
        below = sorted(other for other in rest if other.parent == page.with_suffix(""))
        lines += [f"  {entry(page)}", *(f"    {entry(other)}" for other in below)]
        rest -= {page, *below}
    if rest:
        sys.exit(f"neither {INDEX} nor {INTERNALS} lists {', '.join(sorted(map(str, rest)))}")
    lines += ["- [Measurements]()", *(f"  {entry(page)}" for page in sorted(results))]
    return "\n".join(lines) + "\n"


def first_cell(line: str) -> re.Match[str] | None:
    """The link with which a row of an index begins."""
    return LINK.match(line, 2) if line.startswith("| ") else None


def entry(page: Path) -> str:
    title = re.search(r"^# (.+)", read(ROOT / page), re.MULTILINE)
    return f"- [{title[1] if title else page.stem}]({page})"


def broken_links(site: Path, pages: set[Path]) -> list[str]:
    """Tidy checks the Markdown by GitHub's rules. This checks the files and anchors that mdBook has made of it."""
    broken = []
    for page in sorted(pages):
        file = site / page.with_suffix(".html")
        for link in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^":]+)"', read(file)):
            path, _, fragment = unquote(html.unescape(link)).partition("#")
            target = file.parent / path if path else file
            if not target.is_file() or (fragment and f'id="{fragment}"' not in read(target)):
                broken.append(f"{page}: the site has no {link}")
    return broken


def resolve(page: Path, link: str) -> Path:
    return (ROOT / page.parent / link).resolve().relative_to(ROOT)


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8")


def write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


if __name__ == "__main__":
    main()
