// The runbooks of this version, from the Markdown that the node has built in: as much of it as they use.

import { code, fillWith, h } from "./dom.js";
import { errorNotice } from "./form.js";
import { linkTo } from "./link.js";

const anchorOf = (title) => title.toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-");

/** The address of a runbook that a problem names: `docs/runbook.md#no-leader`. */
export const runbookLink = (name) => linkTo("runbook", { section: name.split("#")[1] });

/** Code, emphasis and links. Other pages of the manual are not here, so links to them become their names. */
function inline(text) {
  return text.split(/(`[^`]+`|\*\*[^*]+\*\*|\*[^*\s][^*]*\*|\[[^\]]+\]\([^)]+\))/).map((piece, at) => {
    if (at % 2 === 0) return piece;
    if (piece.startsWith("`")) return code(piece.slice(1, -1));
    if (piece.startsWith("**")) return h("strong", {}, inline(piece.slice(2, -2)));
    if (piece.startsWith("*")) return h("em", {}, inline(piece.slice(1, -1)));
    const [, words, target] = /^\[(.*)\]\((.*)\)$/s.exec(piece);
    if (target.startsWith("#")) return h("a", { href: runbookLink(target) }, inline(words));
    const path = code(`docs/${target}`.replace("docs/../", ""));
    return words.endsWith(".md") ? path : [inline(words), " (", path, ")"];
  });
}

function block(text) {
  const items = (marker) => text.split(marker).slice(1).map((item) => h("li", {}, inline(item)));
  if (text.startsWith("- ")) return h("ul", {}, items(/^- /m));
  if (/^\d+\. /.test(text)) return h("ol", { start: parseInt(text, 10) }, items(/^\d+\. /m));
  if (text.startsWith("#")) return h("h2", {}, inline(text.replace(/^#+ /, "")));
  if (!text.startsWith("|")) return h("p", {}, inline(text));
  const [head, , ...rows] = text.split("\n");
  const row = (tag) => (line) => h("tr", {}, line.split(/(?<!\\)\|/).slice(1, -1).map((cell) => h(tag, {}, inline(cell))));
  return h("div", { class: "list" }, h("table", {}, h("thead", {}, row("th")(head)), h("tbody", {}, rows.map(row("td")))));
}

function blocks(text) {
  const paragraphs = (part) => part.split(/\n\n+/).map((it) => it.trim()).filter(Boolean).map(block);
  return text.split(/^ *```.*\n?/m).map((part, at) => (at % 2 === 0 ? paragraphs(part) : h("pre", { class: "source", tabindex: 0 }, code(part))));
}

function draw(text, wanted) {
  const [beginning, ...rest] = text.split(/^## /m).map((part) => /^(.*)\n([^]*)$/.exec(part).slice(1));
  const [title, body] = rest.find(([title]) => anchorOf(title) === wanted) ?? [];
  const list = h("ul", { class: "runbooks" }, rest.map(([title]) => h("li", {}, h("a", { href: runbookLink(`#${anchorOf(title)}`) }, title))));
  return [
    h("h1", {}, title ?? "Runbooks"),
    title && [h("p", { class: "lead" }, "Runbook"), blocks(body), h("h2", {}, "For all runbooks")],
    title ? [blocks(beginning[1]), h("h2", {}, "All runbooks"), list] : [list, h("h2", {}, "For all runbooks"), blocks(beginning[1])],
  ];
}

let runbooks;

/** The text of all runbooks, which is fetched once. */
export async function readRunbooks() {
  if (runbooks) return runbooks;
  const response = await fetch("/assets/runbook.md").catch(() => undefined);
  if (!response?.ok) throw new Error("The runbooks could not be fetched from this node. They are also in docs/runbook.md.");
  return (runbooks = await response.text());
}

/** The page. */
export function runbookPage(root, { values }) {
  root.classList.add("prose");
  readRunbooks().then((text) => draw(text, values.section)).catch(errorNotice).then((shown) => fillWith(root, shown));
}
