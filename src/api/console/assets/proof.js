// The explanation of a check as a tree, from the `quorate.v1.Explanation` in its answer.

import { code, h, quiet } from "./dom.js";
import { linkTo } from "./link.js";
import { inPlain, linked, objectText, relationshipText, subjectText } from "./names.js";
import { author, timeText } from "./records.js";

/** The tone, glyph and words of a result, by its effect on access. Under an exclusion, a step that holds counts against access. */
const OPEN = ["open", "?", "depends on missing values"];
const FOR_ACCESS = { yes: ["allows", "✓", "holds"], no: ["denies", "✕", "does not hold"], open: OPEN };
const AGAINST_ACCESS = { yes: ["denies", "✕", "holds, and denies"], no: ["allows", "–", "does not hold, so it does not deny"], open: OPEN };
/** The tags of an excluded step: a ban, or an exception to a ban. */
const BAN = { yes: "denies", no: "would deny", open: "may deny" };
const EXCEPTION = { yes: "lifts the denial", no: "would lift the denial", open: "may lift the denial" };
const OUTCOMES = { VERDICT_TRUE: "yes", VERDICT_FALSE: "no" };
const RESULTS = { CAVEAT_RESULT_TRUE: "true", CAVEAT_RESULT_FALSE: "false", CAVEAT_RESULT_FAILED: "failed" };
const REDACTED = "not shown to this key";

/** The header with which a request for a trace gets an explanation instead. */
export const TYPED_PROOF = { "grpc-metadata-x-quorate-proof": "json" };

/** The explanation in the answer to a check. */
export function explanationOf(answer) {
  const carrier = answer?.debugTrace?.check;
  return carrier?.traceOperationId === "quorate.v1.Explanation+json" ? JSON.parse(carrier.source) : undefined;
}

/** The result of a proof: yes, no, or open. */
const outcome = (proof) => OUTCOMES[proof.verdict] ?? "open";

const isExcluded = (step) => step.exclusions % 2 === 1;

/** The notice that the subject of an explanation is suspended, if it is. */
export function suspension(explanation) {
  if (!explanation?.suspendedAt) return undefined;
  const time = new Date(explanation.suspendedAt).toISOString().slice(0, 19);
  const since = `${subjectText(explanation.subject)} is suspended since ${time}Z (index ${explanation.suspendedIndex})`;
  return h("p", { class: "notice bad suspended" }, `${since}. Every check for this subject is denied, whatever the relationships say. `, h("a", { href: linkTo("stores") }, "See who suspended the subject, and why."));
}

/** The result of a caveat or call in words; undefined if nothing was evaluated. */
const resultText = ({ result, missing }) => (result === "CAVEAT_RESULT_MISSING" ? `needs ${missing.join(", ")}` : RESULTS[result]);

const remark = (text) => quiet("li", text);

function written(index, record) {
  const title = `log index ${index}`;
  if (!record) return h("span", { class: "tag", title }, `at index ${index}`);
  return h("span", { class: "tag record", title }, h("time", { datetime: record.time }, timeText(record.time)), " ", author(record));
}

function relationshipNote(examined, { when, records, isDraft }) {
  const { relationship, writtenAt, expired } = examined;
  const caveat = relationship.optionalCaveat;
  const rest = `${expired ? " (expired)" : ""}${caveat ? ` (${caveat.caveatName}: ${resultText(examined)})` : ""}`;
  const text = relationshipText(relationship);
  return h("li", {}, isDraft ? code(text) : [linked(text, when), written(writtenAt, records?.get(writtenAt))], rest && quiet("span", rest));
}

function callNote(step) {
  const { call } = step;
  const result = resultText(call) ?? `unknown, so it counts as ${call.verdict === "VERDICT_TRUE"}`;
  const verb = ["CAVEAT_RESULT_MISSING", "CAVEAT_RESULT_FAILED"].includes(call.result) ? "" : " is";
  const values = call.values.length > 0 ? ` (${call.values.join(", ")})` : "";
  return h("li", { class: "call" }, code(`${isExcluded(step) ? "unless " : ""}${call.call}`), quiet("span", `${verb} ${result}${values}`));
}

/** The items for a step, apart from the proof that it leads to. */
const notes = (step, options) => [step.relationship && relationshipNote(step.relationship, options), step.redacted && remark(REDACTED), step.call && callNote(step)];

function conditionLine({ name, expression, context, missing }, came) {
  const values = context && Object.keys(context).length > 0 ? JSON.stringify(context) : "";
  return h(
    "div",
    { class: "condition" },
    h("span", { class: "label" }, "if ", name && h("b", {}, name)),
    code(expression),
    values && quiet("span", "with ", code(values)),
    came === "open" && missing.length > 0 && h("span", { class: "tag open" }, `needs ${missing.join(", ")}`),
  );
}

/** A condition that a proof only passes on is shown only at its origin. */
const sameCondition = (one, other) => Boolean(one) && one.expression === other.expression && JSON.stringify(one.context) === JSON.stringify(other.context);

/** The proof that `step` leads to; `lastNote` follows its own notes. */
function branch(step, options, lastNote) {
  const { proof } = step;
  const { condition } = proof;
  const came = outcome(proof);
  const below = proof.steps.filter((one) => one.proof && (!options.isWay || outcome(one.proof) !== "no"));
  const own = [step, ...proof.steps.filter((one) => !one.proof)].flatMap((one) => notes(one, options));
  const said = [...own, proof.shownBefore && remark("shown before"), proof.redacted && remark(REDACTED), lastNote].filter(Boolean);
  const isAgainst = Boolean(options.isAgainst) !== isExcluded(step);
  const [tone, glyph, words] = (isAgainst ? AGAINST_ACCESS : FOR_ACCESS)[came];
  const name = [
    h("span", { class: `glyph ${tone}`, role: "img", "aria-label": words }, glyph),
    h("code", { class: "query" }, objectText(proof.resource), h("wbr"), h("b", {}, `#${proof.permission}`)),
    inPlain(objectText(proof.resource)),
    isExcluded(step) && h("span", { class: isAgainst && came === "yes" ? "tag no" : "tag" }, (isAgainst ? BAN : EXCEPTION)[came]),
  ];
  const body = [
    said.length > 0 && h("ul", { class: "notes" }, said),
    condition && !below.some((one) => sameCondition(one.proof.condition, condition)) && conditionLine(condition, came),
    below.length > 0 && h("ul", { class: "steps" }, below.map((one) => h("li", {}, branch(one, { ...options, isAgainst })))),
  ].filter(Boolean);
  if (body.length === 0) return h("div", { class: `step leaf ${came}` }, name);
  return h("details", { class: `step ${came}`, open: true }, h("summary", {}, name), body);
}

/**
 * The tree; with `isWay`, without the steps that do not hold. Its links lead to the state that `when` names; `records` are those of
 * `recordsOf`. With `isDraft`, the relationships are not stored, and have neither.
 */
export function proofTree({ root, truncated, suspendedAt }, options = {}) {
  const lastNote = suspendedAt ? remark("the subject is suspended") : truncated && remark("omitted, since the whole trace is too large");
  return h("div", { class: "proof" }, branch({ proof: root }, options, lastNote));
}
