"""MkDocs hooks that turn the repository's Markdown files, which are written for GitHub, into a site.

The site has the layout of the repository, so relative links work in both. It contains the pages that README.md leads to. A linked
source file or directory becomes a page too.
"""

import os
import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url
from pygments.lexers import LEXERS
from zed_lexer import ZedLexer

LEXERS[ZedLexer.__name__] = (ZedLexer.__module__, ZedLexer.name, ("zed",), ("*.zed",), ())

ROOT = Path(__file__).resolve().parents[2]
INDEX = "docs/README.md"
IMAGES = (".png", ".svg")
MERMAID = "assets/mermaid.js"
SCRIPTS = {MERMAID: "@mermaid-js/tiny/dist/mermaid.tiny.js", "assets/iframe-worker.js": "iframe-worker/shim/index.js"}
# These pages mention nearly every term, so a search lists the page about the term before them.
RANKED_LOW = ("CHANGELOG.md", "CONTRIBUTING.md", "docs/internals/", "docs/reference/api.md", "docs/reference/cli.md")
RANKED_LOW += ("benches/", "changelog/", "jepsen/", "src/", "tests/")
# A search for a setting lists its definition first, although other pages mention the setting more often.
RANKED_HIGH = "docs/reference/configuration.md"

RELATIVE_LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")
LIST_ITEM = re.compile(r"(?:[-*]|\d+\.) +")
REMOTE_RESOURCE = re.compile(r'<(?:script|img|link rel="stylesheet")[^>]* (?:src|href)="((?:https?:)?//[^"]*)')


def resolve(page: str, link: str) -> str:
    """The path from the repository's root that a link on `page` names."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def site_path(path: str) -> str:
    """The page or image that stands for a path of the repository."""
    if (ROOT / path).is_dir():
        return f"{path}/README.md"
    return path if path.endswith((".md", *IMAGES)) else f"{path}.md"


def source_page(source: Path) -> str:
    """A page that lists a directory, or shows a source file."""
    if source.is_dir():
        # Only the examples are published whole: other directories can hold a developer's secrets.
        entries = sorted(source.glob("[!._]*")) if source.is_relative_to(ROOT / "docs") else []
        body = "\n".join(f"- [`{entry.name}`]({entry.name})" for entry in entries) or "See this directory in the repository."
    else:
        language = {".mjs": "js", ".mts": "ts"}.get(source.suffix, source.suffix[1:])
        body = f"````{language}\n{source.read_text().rstrip()}\n````"
    return f"# {source.relative_to(ROOT)}\n\n{body}\n"


def on_config(config: MkDocsConfig) -> None:
    """Each `##` heading of the index is a section of the navigation, and each list item that begins with a link is a page."""
    config.nav = [{"Overview": "README.md"}, {"Contents": INDEX}]
    for section in (ROOT / INDEX).read_text().split("\n## ")[1:]:
        items = re.findall(r"^(?:-|\d+\.) \[(.+?)\]\(([^)#]+)\)", section, re.MULTILINE)
        if items:
            config.nav.append({section.partition("\n")[0]: [{title: site_path(resolve(INDEX, link))} for title, link in items]})


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Follows all links from README.md. A link without a target adds nothing, so MkDocs reports it."""
    site = Files(file for file in files if file.src_dir != config.docs_dir)  # the theme's files
    for name, script in SCRIPTS.items():
        site.append(File.generated(config, name, abs_src_path=f"{os.environ['SITE_NODE_MODULES']}/{script}"))
    site.append(File("docs/site/site.css", str(ROOT), config.site_dir, config.use_directory_urls))
    pending = ["README.md"]
    while pending:
        path = pending.pop()
        name = site_path(path)
        if name in site.src_uris or path.startswith("..") or not (ROOT / path).exists():
            continue
        if (ROOT / name).exists():
            file = File(name, str(ROOT), config.site_dir, config.use_directory_urls)
        else:
            file = File.generated(config, name, content=source_page(ROOT / path))
        file.inclusion = InclusionLevel.NOT_IN_NAV  # allows, but does not cause, a page's absence from the navigation
        site.append(file)
        if file.is_documentation_page():
            pending += [resolve(name, link) for link in RELATIVE_LINK.findall(file.content_string)]
    return site


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    name = page.file.src_uri

    def site_link(link: re.Match[str]) -> str:
        target = site_path(resolve(name, link[0]))
        return posixpath.relpath(target, posixpath.dirname(name) or ".") if target in files.src_uris else link[0]

    if page.file.generated_by:
        page.meta["search"] = {"exclude": True}
    elif name.startswith(RANKED_LOW):
        page.meta["search"] = {"boost": 0.3}
    elif name == RANKED_HIGH:
        page.meta["search"] = {"boost": 2}
    return RELATIVE_LINK.sub(site_link, from_github_markdown(markdown))


def from_github_markdown(markdown: str) -> str:
    """Python-Markdown needs four spaces for each level of a list, blank lines around its blocks, and no `\\|` in a table's code."""
    lines: list[str] = []
    items: list[int] = []  # for each open list item, the column at which its text begins
    fence = ""
    for line in markdown.splitlines():
        text = line.lstrip(" ")
        column = len(line) - len(text)
        if fence or not text:
            lines.append("    " * len(items) + line[items[-1] if items else 0 :])
            fence = "" if text == fence else fence
            continue
        items = [start for start in items if start <= column]
        line = "    " * len(items) + line[items[-1] if items else 0 :]
        if opening := re.match("```+", text):
            fence = opening[0]
        elif item := LIST_ITEM.match(text):
            # An item needs a blank line before it, unless it follows a sibling that has none inside.
            block = next((earlier for earlier in reversed(lines) if not earlier.strip() or LIST_ITEM.match(earlier.lstrip())), "")
            if not block.strip():
                lines.append("")
            items.append(column + item.end())
        elif text.startswith("|"):
            line = re.sub("`[^`]*`", lambda code: code[0].replace(r"\|", "|"), line)
        lines.append(line)
    return "\n".join(lines)


def on_post_page(output: str, page: Page, config: MkDocsConfig) -> str:
    if remote := REMOTE_RESOURCE.search(output):
        raise PluginError(f"{page.file.src_uri} loads {remote[1]}, but the site must work without a network")
    if '<pre class="mermaid">' in output:
        # The theme would load Mermaid from a CDN.
        return output.replace("</head>", f'<script src="{get_relative_url(MERMAID, page.url)}"></script></head>', 1)
    return output
