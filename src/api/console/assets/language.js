// The schema language, as far as a reader needs it: words to colour, and what each permission is made of. The node has
// validated the text already; unknown parts are skipped.

import { relationsOf, wordsOf } from "./model.js";

const TOKEN =
  /(?<comment>\/\/[^\n]*|\/\*[^]*?(?:\*\/|$))|(?<string>"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*')|(?<name>[A-Za-z_][A-Za-z0-9_/]*)|(?<mark>->|\.\.\.|\S)|(?<space>\s+)/g;

const KEYWORDS = new Set(["definition", "partial", "caveat", "relation", "attribute", "permission", "use", "import", "with", "and", "nil", "self"]);

/** The text in pieces: `{ kind, text, at }`. */
export function tokens(text) {
  const words = wordsOf(text) ?? { TOKEN, KEYWORDS };
  return [...text.matchAll(words.TOKEN)].map((match) => {
    const [kind] = Object.entries(match.groups).find(([, found]) => found !== undefined);
    return { kind: kind === "name" && words.KEYWORDS.has(match[0]) ? "keyword" : kind, text: match[0], at: match.index };
  });
}

/** `attribute` may also be the name of a relation. */
const isAttributeAt = (words, at) => words[at].text === "attribute" && words[at + 2]?.text === ":";

const begins = (words, at) => ["relation", "permission", "}", "..."].includes(words[at].text) || isAttributeAt(words, at);

/** What an expression names: relations and permissions of its own definition, those that arrows lead to, and attributes of the subject. */
function uses(words) {
  const found = [];
  for (let at = 0; at < words.length; at++) {
    const word = words[at];
    if (word.kind !== "name") continue;
    const next = words[at + 1]?.text;
    if (next === "->") {
      found.push({ via: word.text, target: words[at + 2]?.text ?? "" });
      at += 2;
    } else if (next === "." && ["any", "all"].includes(words[at + 2]?.text)) {
      found.push({ via: word.text, target: words[at + 4]?.text ?? "" });
      at += 5;
    } else if (next === ".") {
      if (word.text === "subject") found.push({ ofSubject: words[at + 2]?.text });
      at += 2;
    } else if (next !== "(") {
      found.push({ via: word.text });
    }
  }
  return found;
}

/** The permissions and attributes between one pair of braces, by name; `at` stands behind the opening one. */
function body(words, at) {
  const permissions = new Map();
  const included = [];
  while (at < words.length && words[at].text !== "}") {
    const { text } = words[at];
    if (text === "...") included.push(words[at + 1]?.text);
    if (text !== "permission" && !isAttributeAt(words, at)) {
      at += 1;
      continue;
    }
    const name = words[at + 1]?.text;
    let from = at + 2;
    while (from < words.length && words[from].text !== (text === "permission" ? "=" : ":") && !begins(words, from)) from += 1;
    let to = from + 1;
    while (to < words.length && !begins(words, to)) to += 1;
    permissions.set(name, words.slice(from + 1, to).filter((word) => word.text !== ";"));
    at = to;
  }
  return { permissions, included, end: at };
}

/** Skips a block in braces. */
function pastBlock(words, at) {
  let depth = 0;
  for (; at < words.length; at++) {
    if (words[at].text === "{") depth += 1;
    if (words[at].text === "}" && --depth <= 0) return at + 1;
  }
  return at;
}

/** For `type#permission` its expression, and what that uses. */
export function expressions(text) {
  if (wordsOf(text)) return relationsOf(text);
  const words = tokens(text).filter(({ kind }) => kind !== "space" && kind !== "comment");
  const [definitions, partials] = [new Map(), new Map()];
  for (let at = 0; at < words.length; ) {
    const { text: word } = words[at];
    if ((word === "definition" || word === "partial") && words[at + 2]?.text === "{") {
      const found = body(words, at + 3);
      (word === "definition" ? definitions : partials).set(words[at + 1].text, found);
      at = found.end + 1;
    } else {
      at = word === "caveat" ? pastBlock(words, at) : at + 1;
    }
  }
  const all = new Map();
  const put = (type, { permissions, included }, left) => {
    for (const [name, expression] of permissions) all.set(`${type}#${name}`, { text: spell(expression), uses: uses(expression) });
    if (left > 0) for (const name of included) if (partials.has(name)) put(type, partials.get(name), left - 1);
  };
  for (const [type, found] of definitions) put(type, found, 16);
  return all;
}

/** The text of one type, with the comments before it; `undefined` if it is not found. */
export function sourceOf(text, type) {
  if (wordsOf(text)) return text.split(/^(?=type |condition )/m).find((part) => part.split(/\s+/, 2).join(" ") === `type ${type}`)?.trimEnd();
  const words = tokens(text).filter(({ kind }) => kind !== "space");
  let first = words.findIndex((word, at) => word.text === "definition" && words[at + 1]?.text === type);
  if (first < 0) return undefined;
  const end = words[pastBlock(words, first) - 1].at + 1;
  while (words[first - 1]?.kind === "comment") first -= 1;
  return text.slice(words[first].at, end);
}

/** An expression on one line. */
function spell(words) {
  let line = "";
  for (const [at, { text }] of words.entries()) {
    // Calls, constants and types of attributes stay as they were written.
    const before = words[at - 1];
    const isJoined = before && before.at + before.text.length === words[at].at && !/^[+&-]$/.test(text) && !/^([+&,]|-\D)/.test(before.text + text);
    const tight = isJoined || ["->", ".", ")", ","].includes(text) || /(->|\.|\()$/.test(line) || (text === "(" && /\.(any|all)$/.test(line));
    line += line && !tight ? ` ${text}` : text;
  }
  return line;
}
