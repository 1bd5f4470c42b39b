"""MkDocs hooks that make the site from the same Markdown that GitHub shows."""

import posixpath
import re
from pathlib import Path

from mkdocs.utils import get_relative_url

INDEX = "docs/README.md"
LINK = re.compile(r"\[([^\]]+)\]\(([^)#:]+\.md)\)")
ANCHORED_LINK = re.compile(r"\[([^\]]+)\]\(([^)#:]+\.(?:md|go))(?:#[^)]*)?\)")

# The browser refuses to load anything from another host.
POLICY = """<meta http-equiv="Content-Security-Policy" content="default-src 'self' 'unsafe-inline' data:">"""


def links(page, text):
    """Returns the title and path of each page that text links to."""
    directory = posixpath.dirname(page)
    return [(title, posixpath.normpath(posixpath.join(directory, to))) for title, to in LINK.findall(text)]


def is_off_site(path):
    """Reports whether a path is in the source tree, like a doc comment or a FORMAT.md, and so not on the site."""
    return path.endswith((".go", "/FORMAT.md"))


def on_config(config):
    """Makes a sidebar section of each section of the index. TestIndexListsEveryPage follows the same links."""
    root = Path(config.docs_dir)
    sections = re.split(r"(?m)^## (.*)$", (root / INDEX).read_text())[1:]
    config.nav = [{"Overview": "README.md"}, {"Contents": INDEX}]
    for heading, text in zip(sections[::2], sections[1::2]):
        entries = []
        for title, page in links(INDEX, text):
            siblings = {}
            if page.endswith("/README.md"):  # the index of its directory
                for _, to in links(page, (root / page).read_text()):
                    if posixpath.dirname(to) == posixpath.dirname(page) and not is_off_site(to):
                        siblings[to] = None
            if "." not in title:  # a file's name keeps its case
                title = title[0].upper() + title[1:]
            entries.append({title: [page, *siblings] if siblings else page})
        config.nav.append({heading: entries})


def convert_lists(markdown):
    """Python-Markdown wants a list item's blocks indented by four spaces, and a blank line after such an item."""
    out, indent, blocks, fenced = [], 0, False, False
    for line in markdown.split("\n"):
        if line.startswith("```"):
            fenced = not fenced
        item = not fenced and re.match(r"(-|\d+\.) ", line)
        if item:
            if blocks:
                out.append("")
            indent, blocks = item.end(), False
        elif indent and line.startswith(" " * indent):
            blocks = blocks or out[-1] == ""
            line = "    " + line[indent:]
        elif line:
            indent, blocks = 0, False
        out.append(line)
    return "\n".join(out)


def convert_tables(markdown):
    """Python-Markdown would print the backslash of an escaped bar in a code span."""

    def unescape(row):
        return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0])

    return re.sub(r"(?m)^\|.*$", unescape, markdown)


def convert_links(page, markdown):
    """Replaces each link to a page that is off the site with its text and the page's path in the repository."""

    def convert(link):
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page), link[2]))
        if not is_off_site(path):
            return link[0]
        if link[1] == f"`{posixpath.dirname(path)}`":  # the text is the package's path already
            return link[1]
        return f"{link[1]} (`{path}`)"

    return ANCHORED_LINK.sub(convert, markdown)


def on_page_markdown(markdown, page, **_):
    """Ranks the guides first in a search, and converts GitHub's dialect."""
    if page.file.src_uri.startswith(("docs/design/", "docs/format/", "docs/contributing/", "CHANGELOG")):
        page.meta["search"] = {"boost": 0.2}
    return convert_tables(convert_lists(convert_links(page.file.src_uri, markdown)))


def on_post_page(output, page, **_):
    """Adds the policy, and our copy of Mermaid to pages with a diagram. The theme would fetch it from a CDN."""
    head = POLICY
    if 'class="mermaid"' in output:
        head += f'<script src="{get_relative_url("assets/mermaid.min.js", page.url)}"></script>'
    return output.replace("</title>", "</title>" + head, 1)
