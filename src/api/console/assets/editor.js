// A field for text in lines, with their numbers, colours, and marks where something is wrong.
//
// It is a plain textarea, so that selecting, undoing and screen readers work as everywhere. Its letters are transparent; what
// one sees is a copy behind it, which breaks its lines at the same places.

import { h, quoted } from "./dom.js";

const KEYWORDS = "definition|partial|caveat|relation|permission|attribute|use|import|model|module|extend|type|relations|define|condition";

/** For each kind of text, the pieces of a line that get a colour. */
const COLOURS = {
  schema: new RegExp(`(?<comment>//.*|^\\s*(?:/?\\*|#).*)|(?<string>"[^"]*")|(?<keyword>^\\s*(?:${KEYWORDS})\\b|\\b(?:with|and|or|but not|from)(?= ))`, "g"),
  lines: /(?<comment>^\s*(?:\/\/|#).*)|(?<string>\[.*)|(?<keyword>#[^#@]*@)/g,
  yaml: /(?<comment>^\s*#.*)|(?<keyword>^[\s-]*\w+:(?= |$))/g,
};

/** A longer line gets no colours. */
const LONGEST_COLOURED = 500;

function coloured(line, kind) {
  if (line.length > LONGEST_COLOURED) return line;
  const pieces = [];
  let done = 0;
  for (const match of line.matchAll(COLOURS[kind])) {
    const [name] = Object.entries(match.groups).find(([, found]) => found !== undefined);
    pieces.push(line.slice(done, match.index), h("span", { class: name }, match[0]));
    done = match.index + match[0].length;
  }
  return [pieces, line.slice(done)];
}

/** Where the word at `column` begins and ends in `line`. Columns count characters from 1; 0 means the whole line. */
function wordAt(line, column) {
  if (!column) return [line.length - line.trimStart().length, line.length];
  const start = [...line].slice(0, column - 1).join("").length;
  return [start, start + /^(?:(?:->|[\w/#*])+|.?)/u.exec(line.slice(start))[0].length];
}

export class Editor {
  /** What the copy shows: for each line its text and its mark, as one string. */
  shown = [];
  marks = new Map();

  /** `kind` is a name in `COLOURS`; `onInput` gets the text after each change. */
  constructor({ id, kind, text, placeholder, onInput }) {
    this.kind = kind;
    this.copy = h("div", { class: "copy", "aria-hidden": "true" });
    this.field = h("textarea", { id, placeholder, spellcheck: "false", autocapitalize: "off", autocomplete: "off", "aria-describedby": `${id}-findings` });
    this.field.value = text;
    this.field.addEventListener("input", () => {
      // Marks below a new or deleted line would stand in the wrong one.
      if (this.field.value.split("\n").length !== this.shown.length) this.marks.clear();
      this.draw();
      onInput(this.field.value);
    });
    this.field.addEventListener("keydown", (event) => this.keepIndentation(event));
    this.findings = h("ul", { class: "findings", id: `${id}-findings` });
    this.element = h("div", { class: "editor" }, h("div", { class: "sheet" }, h("div", { class: "layers" }, this.copy, this.field)), this.findings);
    this.draw();
  }

  keepIndentation(event) {
    if (event.key !== "Enter" || event.isComposing) return;
    const before = this.field.value.slice(0, this.field.selectionStart);
    const [indentation] = /^[ \t]*/.exec(before.slice(before.lastIndexOf("\n") + 1));
    // The only way to type for the user that can be undone.
    if (indentation && document.execCommand("insertText", false, `\n${indentation}`)) event.preventDefault();
  }

  /** Shows `findings`, each `{ line, column, message, tone, label, more }`; line 0 is none, and `more` stands below the message. */
  mark(findings) {
    const last = this.shown.length;
    const placed = findings.map((finding) => ({ ...finding, line: Math.min(finding.line, last) }));
    // The first finding of a line marks it.
    this.marks = new Map(placed.toReversed().map((finding) => [finding.line, finding]));
    this.field.ariaInvalid = String(findings.some(({ tone }) => tone === "bad"));
    this.findings.replaceChildren(
      ...placed.map(({ line, column, message, tone, label, more }) => {
        const place = [label, line > 0 && `line ${line}`].filter(Boolean).join(", ");
        const go = () => this.select(line, column);
        return h("li", { class: tone }, h("button", { type: "button", onclick: go }, place && h("b", {}, `${place}: `), quoted(message)), h("div", {}, more));
      }),
    );
    this.draw();
  }

  /** Puts the cursor at a place, and shows it. */
  select(line, column) {
    this.field.focus({ preventScroll: true });
    const lines = this.field.value.split("\n");
    if (line < 1 || line > lines.length) return;
    const above = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
    const [start, end] = wordAt(lines[line - 1], column);
    this.field.setSelectionRange(above + start, above + end);
    this.copy.children[line - 1].scrollIntoView({ block: "nearest" });
  }

  /** Brings the copy up to date. Only the lines between the first and the last difference are made anew. */
  draw() {
    const lines = this.field.value.split("\n");
    const wanted = lines.map((line, at) => `${this.marks.get(at + 1)?.tone} ${this.marks.get(at + 1)?.column} ${line}`);
    const shorter = Math.min(wanted.length, this.shown.length);
    let [top, bottom] = [0, 0];
    while (top < shorter && wanted[top] === this.shown[top]) top += 1;
    while (top + bottom < shorter && wanted.at(-1 - bottom) === this.shown.at(-1 - bottom)) bottom += 1;
    const fresh = document.createDocumentFragment();
    for (let at = top; at < lines.length - bottom; at++) fresh.append(this.line(lines[at], this.marks.get(at + 1)));
    const old = document.createRange();
    old.setStart(this.copy, top);
    old.setEnd(this.copy, this.shown.length - bottom);
    old.deleteContents();
    old.insertNode(fresh);
    this.shown = wanted;
  }

  line(text, mark) {
    if (!mark) return h("div", {}, coloured(text, this.kind));
    if (mark.tone === "good") return h("div", { class: mark.tone }, text);
    const [start, end] = wordAt(text, mark.column);
    return h("div", { class: mark.tone }, text.slice(0, start), h("mark", {}, text.slice(start, end)), text.slice(end));
  }
}
