// The explanation of a check as a tree, from the trace in its answer.

import { h } from "./dom.js";
import { linked } from "./names.js";

const DEEPEST = 400;
const GLYPHS = { yes: "✓", no: "✕", open: "?" };
const WORDS = { yes: "holds", no: "does not hold", open: "depends on missing values" };

/** The result of a step: yes, no, or open. If caveats were involved, the trace has their result. */
function outcome(trace) {
  switch (trace.result) {
    case "PERMISSIONSHIP_HAS_PERMISSION":
      return "yes";
    case "PERMISSIONSHIP_NO_PERMISSION":
      return "no";
    default:
      switch (trace.caveatEvaluationInfo?.result) {
        case "RESULT_TRUE":
          return "yes";
        case "RESULT_FALSE":
          return "no";
        default:
          return "open";
      }
  }
}

/** The relationships behind a step, and other notes; they stand after the name of the product. */
function notes(trace) {
  const source = trace.source ?? "";
  const colon = source.indexOf(":");
  return colon < 0 ? [] : source.slice(colon + 1).split("; ").filter(Boolean);
}

const SUSPENDED = /^\S+ is suspended since /;

/** The notice that the subject of a trace is suspended, if it is. */
export function suspension(trace) {
  const since = trace && notes(trace).find((text) => SUSPENDED.test(text));
  return since && h("p", { class: "notice bad suspended" }, `${since}. Every question about it is denied, whatever its relationships say. Who suspended it and why: `, h("code", {}, "quorate subject list"));
}

function note(text, when) {
  const [, relationship, index, rest] = /^(\S+) at (\d+)(.*)$/.exec(text) ?? [];
  const [, call, result] = /^(\S.*?): ((?:true|false|unknown|needs|failed)\b.*)$/s.exec(text) ?? [];
  if (!relationship) return call ? h("li", { class: "call" }, h("code", {}, call), h("span", { class: "quiet" }, ` is ${result}`.replace(/^ is (needs|failed)/, " $1"))) : h("li", { class: "quiet" }, text);
  return h("li", {}, linked(relationship, when), h("span", { class: "tag", title: "log index of the write" }, `at ${index}`), rest && h("span", { class: "quiet" }, rest));
}

function condition(info) {
  const missing = info.partialCaveatInfo?.missingRequiredContext ?? [];
  const context = info.context && Object.keys(info.context).length > 0 ? JSON.stringify(info.context) : "";
  return h(
    "div",
    { class: "condition" },
    h("span", { class: "label" }, "if ", info.caveatName && h("b", {}, info.caveatName)),
    h("code", {}, info.expression),
    context && h("span", { class: "quiet" }, "with ", h("code", {}, context)),
    missing.length > 0 && h("span", { class: "tag open" }, `needs ${missing.join(", ")}`),
  );
}

/** A condition that a step only passes on is shown only at its origin. */
const sameCondition = (one, other) => Boolean(one) && one.expression === other.expression && JSON.stringify(one.context) === JSON.stringify(other.context);

function step(trace, depth, options) {
  const came = outcome(trace);
  const resource = trace.resource ?? { objectType: "", objectId: "" };
  const below = (depth < DEEPEST ? (trace.subProblems?.traces ?? []) : []).filter((one) => !options.isWay || outcome(one) !== "no");
  const said = notes(trace).filter((text) => text !== "excludes");
  const info = trace.caveatEvaluationInfo;
  const excludes = notes(trace).includes("excludes");
  const name = [h("span", { class: `glyph ${came}`, role: "img", "aria-label": WORDS[came] }, GLYPHS[came]), h("code", { class: "question" }, `${resource.objectType}:${resource.objectId}`, h("wbr"), h("b", {}, `#${trace.permission}`)), excludes && h("span", { class: came === "no" ? "tag" : "tag no" }, came === "no" ? "would deny" : "denies")];
  const body = [
    said.length > 0 && h("ul", { class: "notes" }, said.map((text) => note(text, options.when))),
    info && (below.some((one) => sameCondition(one.caveatEvaluationInfo, info)) ? undefined : condition(info)),
    below.length > 0 && h("ul", { class: "steps" }, below.map((one) => h("li", {}, step(one, depth + 1, options)))),
  ].filter(Boolean);
  if (body.length === 0) return h("div", { class: `step leaf ${came}` }, name);
  return h("details", { class: `step ${came}`, open: true }, h("summary", {}, name), body);
}

/** The tree; with `isWay`, without the steps that do not hold. Its links lead to the state that `when` names. */
export const proofTree = (trace, options = {}) => h("div", { class: "proof" }, step(trace, 0, options));
