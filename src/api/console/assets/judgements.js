// Shows the prover's result for a claim about a schema, as one of four answers, and copies an example into the
// playground.

import { code, h, quoted } from "./dom.js";
import { mayBeValueType } from "./values.js";

/** The four answers, with their names beside a claim and behind a number. */
export const ANSWERS = {
  JUDGEMENT_KIND_PROVED: { tone: "good", label: "Proved", counted: "proved" },
  JUDGEMENT_KIND_EXAMPLE: { tone: "bad", label: "Refuted", counted: "refuted" },
  JUDGEMENT_KIND_BOUNDED: { tone: "warn", label: "No example, no proof", counted: "without example or proof" },
  JUDGEMENT_KIND_NOT_JUDGED: { tone: "open", label: "Not judged", counted: "not judged" },
};

export const answerOf = ({ kind }) => ANSWERS[kind] ?? ANSWERS.JUDGEMENT_KIND_NOT_JUDGED;
export const isProved = ({ kind }) => kind === "JUDGEMENT_KIND_PROVED";

/** The parts of a relationship or a check in the text form. `rest` follows the subject's object. */
function partsOf(text) {
  const [, resource, relation, subject, rest] = /^([^#]*)#?([^@]*)@?([^#[ ]*)(.*)$/s.exec(text);
  return { resource, relation, subject, rest };
}

/** Relationships, one a line. */
export const listed = (relationships) => h("ul", { class: "given" }, relationships.map((text) => h("li", {}, code(text))));

/** What stands below an answer: the example, the size that was searched, or the reason. `load` takes an example. */
export function groundsOf({ kind, example, objectsPerType, message }, load) {
  if (kind === "JUDGEMENT_KIND_BOUNDED") return h("p", {}, `No example with up to ${objectsPerType} objects of each type was found. There may be a larger one, or one with other values for caveats and attributes.`);
  if (!example) return message && h("p", {}, quoted(message));
  const { subject, resource, relationships, context, allowed, denied } = example;
  const names = (verb, checks) => checks.length > 0 && `${verb} ${checks.map((check) => `\`${partsOf(check).relation}\``).join(", ")}`;
  const has = [names("has", allowed), names("lacks", denied)].filter(Boolean).join(" and ");
  const given = relationships.length > 0 ? "given" : "without any relationship";
  return [
    h("p", {}, quoted(`For example, \`${subject}\` ${has} on \`${resource}\`, `), context && ["with ", code(context), ", "], given),
    listed(relationships),
    h("button", { type: "button", class: "quiet load", onclick: () => load(example), "aria-label": `Load this example for ${resource}` }, "Load this example"),
  ];
}

/** The objects that a text names. Wildcards and the values of attributes are none: they join no two objects. */
const objectsIn = (text) => (text.match(/[\w/.-]+:[^\s#@[\]{}"',]+/g) ?? []).filter((it) => !it.endsWith(":*") && !mayBeValueType(it.split(":")[0]));

/** A relationship or a check with `suffix` behind the ids of its objects. */
function renamed(text, suffix) {
  const { resource, relation, subject, rest } = partsOf(text);
  const name = (object) => (objectsIn(object).length > 0 ? object + suffix : object);
  return `${name(resource)}#${relation}@${name(subject)}${rest}`;
}

/** A relationship as a tuple of OpenFGA's tests, in one line. */
function tupleOf(text) {
  const { resource, relation, subject, rest } = partsOf(text);
  const [, userset, name, context] = /^([^[]*)(?:\[([^:\]]+):?(.*)\])?/s.exec(rest);
  const condition = name ? `, condition: {name: "${name}"${context && `, context: ${context}`}}` : "";
  return `{user: "${subject}${userset}", relation: "${relation}", object: "${resource}"${condition}}`;
}

/** The text of the relationships with those of an example. Those that the schema would refuse become comments. */
function added({ openfga, relationships: typed }, relationships, unaccepted) {
  const lines = (mark, spell) => relationships.map((it) => (unaccepted.includes(it) ? `${mark} only in the live schema: ${it}` : spell(it)));
  const end = typed && !typed.endsWith("\n") ? "\n" : "";
  if (!openfga) return `${typed}${end}${typed && "\n"}${lines("//", (it) => it).join("\n")}\n`;
  const text = /^tuples:/m.test(typed) ? typed : `${typed}${end}tuples:`;
  if (/^tuples:\s*\[/m.test(text)) return text.replace(/^tuples:\s*\[/m, (head) => [head, ...lines("#", (it) => `${tupleOf(it)},`), ""].join("\n  "));
  const [, indentation = "  "] = /^tuples:.*\n(?:[ \t]*(?:#.*)?\n)*( *)-/m.exec(text) ?? [];
  return text.replace(/^tuples:.*/m, (head) => [head, ...lines("#", (it) => `- ${tupleOf(it)}`)].join(`\n${indentation}`));
}

/**
 * The draft with the relationships of an example added, and with its check. If the draft names one of the example's objects, all
 * of them get a number: so typed relationships do not change the example, and the example changes no assertion.
 */
export function withExample(draft, { resource, subject, relationships, unaccepted, allowed, denied }) {
  const taken = new Set(objectsIn([draft.relationships, draft.assertions, ...draft.files.map(({ text }) => text)].join("\n")));
  const linesAbout = (text, objects) => text.split("\n").filter((line) => objectsIn(line).some((it) => objects.includes(it))).map((line) => line.trim()).join("\n");
  const query = denied[0] ?? allowed.at(-1);
  // Each round that fails uses up a name of `taken`.
  for (let number = 1; ; number++) {
    const rename = (text) => renamed(text, number > 1 ? number : "");
    const objects = [`${resource}#_@${subject}`, ...relationships].map((it) => partsOf(rename(it))).flatMap((it) => objectsIn(`${it.resource} ${it.subject}`));
    const addTo = (typed) => (relationships.length > 0 ? added({ ...draft, relationships: typed }, relationships.map(rename), unaccepted.map(rename)) : typed);
    const check = query ? rename(query) : draft.check;
    if (!objects.some((it) => taken.has(it))) return { ...draft, check, relationships: addTo(draft.relationships) };
    // It was loaded before, and is still as it was.
    if (relationships.length > 0 && linesAbout(draft.relationships, objects) === linesAbout(addTo(""), objects)) return { ...draft, check };
  }
}
