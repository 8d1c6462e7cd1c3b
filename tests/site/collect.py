"""Collects the sources of the website for mdBook: collect.py DIRECTORY

The tables in docs/README.md become the sidebar. Every file that a page links to is copied to the same relative path as
in the repository, so the website needs no repository URL.
"""

import html
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOME = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
RELATIVE_LINK = re.compile(r"\]\(([^):#\s]+)(?:#[^)\s]+)?\)")
INDEX_ROW = re.compile(r"^\| \[([^]]+)\]\(([^)#]+\.md)\) \|", re.MULTILINE)


def linked_paths() -> set[Path]:
    """The files and directories that links lead to, starting from the home page."""
    found = {HOME}
    unread = [HOME]
    while unread:
        page = unread.pop()
        for link in RELATIVE_LINK.findall(page.read_text()):
            path = (page.parent / link).resolve()
            if not path.exists() or not path.is_relative_to(ROOT):
                sys.exit(f"{page.relative_to(ROOT)} links to {link}, which is not in the repository")
            if path.suffix == ".md" and path not in found:
                unread.append(path)
            found.add(path)
    return found


def copy(path: Path, output: Path) -> None:
    """Copies a file, or a directory with a listing, which static web servers do not generate."""
    destination = output / path.relative_to(ROOT)
    if path.is_file():
        destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, destination)
        return

    title = html.escape(str(path.relative_to(ROOT)))
    lines = [f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{title}</title><h1>{title}</h1><ul>']
    # mdBook publishes Markdown files only as pages of the sidebar.
    for file in sorted(file for file in path.rglob("*") if file.is_file() and file.suffix != ".md"):
        copy(file, output)
        name = html.escape(str(file.relative_to(path)))
        lines.append(f'<li><a href="{name}">{name}</a></li>')
    destination.mkdir(parents=True, exist_ok=True)
    (destination / "index.html").write_text("\n".join([*lines, "</ul></html>"]))


def sidebar(pages: set[Path]) -> str:
    """The text of SUMMARY.md. Pages outside docs/ that the index does not list come last."""
    lines = ["[Muster](README.md)", "[Contents and glossary](docs/README.md)"]
    listed = {HOME, INDEX}
    for section in INDEX.read_text().split("\n## ")[1:]:
        rows = INDEX_ROW.findall(section)
        if rows:
            lines.append(f"\n# {section.splitlines()[0]}\n")
        for title, link in rows:
            page = (INDEX.parent / link).resolve()
            listed.add(page)
            lines.append(f"- [{title}]({page.relative_to(ROOT)})")

    if unlisted := sorted(str(page.relative_to(ROOT)) for page in set(INDEX.parent.rglob("*.md")) - listed):
        sys.exit(f"add a table row to docs/README.md for each of these pages: {', '.join(unlisted)}")

    lines.append("\n# Appendix\n")
    for page in sorted(pages - listed):
        title = page.read_text().splitlines()[0].removeprefix("# ")
        lines.append(f"- [{title}]({page.relative_to(ROOT)})")
    return "\n".join(lines) + "\n"


def main() -> None:
    output = Path(sys.argv[1])
    paths = linked_paths()
    for path in paths:
        copy(path, output)
    (output / "SUMMARY.md").write_text(sidebar({path for path in paths if path.suffix == ".md"}))


if __name__ == "__main__":
    main()
