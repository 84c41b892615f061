// Sends the playground's files to the node, and renders the answer: a verdict, findings by line, a check, a comparison.

import { call, TIMEOUT_MS } from "./api.js";
import { code, count, counted, h, quiet, quoted } from "./dom.js";
import { request } from "./draft.js";
import { answerOf, ANSWERS, groundsOf, isProved, listed } from "./judgements.js";
import { proofTree } from "./proof.js";

/** How often a node is asked that is busy with somebody else's text, and the first pause between two tries. */
const TRIES = 5;
const PAUSE = 250;

const DECISIONS = { VERDICT_TRUE: ["good", "Allowed"], VERDICT_FALSE: ["bad", "Denied"] };

export const remark = (...text) => quiet("p", text);

export async function validate(body) {
  for (let tries = 1; ; tries++) {
    try {
      return await call("/quorate/v1/validate", body, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    } catch (error) {
      if (error.http !== 429 || tries === TRIES) throw error;
      await new Promise((resolve) => setTimeout(resolve, tries * PAUSE));
    }
  }
}

/** The answer about a draft, with `locate`; `more` are further members of the request. */
export async function answerTo(draft, more) {
  const { files, locate } = request(draft);
  return { ...(await validate({ files, ...more })), locate };
}

/** The answer in a few words, and their tone. */
export function verdictOf({ problemCount, warnings, evaluated, assertions, invariants, assumptions }) {
  const answers = invariants.map(({ judgement }) => answerOf(judgement));
  const unproved = answers.filter(({ tone }) => tone !== "good");
  const problems = problemCount - unproved.length;
  const without = answers.length > 0 ? "No assertions" : "Valid, without assertions";
  const holds = assertions === 0 ? without : assertions === 1 ? "The assertion holds" : `All ${count(assertions)} assertions hold`;
  const tally = Object.values(ANSWERS).flatMap((answer) => (answers.includes(answer) ? `${answers.filter((it) => it === answer).length} ${answer.counted}` : []));
  const words = [
    problems > 0 ? counted(problems, "problem") : holds,
    warnings.length > 0 && `, ${counted(warnings.length, "warning")}`,
    !evaluated && "; no assertion was checked",
    tally.length > 0 && `; invariants${assumptions > 0 ? ` under ${counted(assumptions, "assumption")}` : ""}: ${tally.join(", ")}`,
  ];
  const isBad = problems > 0 || unproved.some(({ tone }) => tone === "bad");
  return [isBad ? "bad" : warnings.length > 0 || unproved.length > 0 ? "warn" : "good", words.filter(Boolean).join("")];
}

/** What the editors mark, each with `where`; what needs attention comes first. `explain` takes a check, and `load` an example. */
export function findingsOf({ problems, warnings, invariants, locate }, { explain, load }) {
  // The mark shows the column.
  const finding = (problem) => ({ ...locate(problem), column: problem.column, message: problem.message.replace(/^(schema|model), column \d+: /, "") });
  const reasons = ({ relationships = [], check }) => [
    (check || relationships.length > 0) && h("p", {}, relationships.length > 0 ? "Decided by" : "No relationship decided it."),
    relationships.length > 0 && listed(relationships),
    check && h("button", { type: "button", class: "quiet explain", onclick: () => explain(check), "aria-label": `Explain ${check}` }, "Explain"),
  ];
  const judged = (it) => ({ ...locate(it), ...answerOf(it.judgement), message: `\`${it.text}\``, more: groundsOf(it.judgement, load) });
  const unproved = invariants.filter(({ judgement }) => !isProved(judgement));
  const isInvariant = ({ file, line }) => unproved.some((it) => it.file === file && it.line === line);
  return [
    ...problems.filter((it) => !isInvariant(it)).map((it) => ({ ...finding(it), tone: "bad", more: reasons(it) })),
    ...unproved.map(judged),
    ...warnings.map((it) => ({ ...finding(it), tone: "warn", label: "Warning" })),
    ...invariants.filter(({ judgement }) => isProved(judgement)).map(judged),
  ];
}

/** The answer to the user's own check: its tone, its words, and its explanation. */
export function checkOf({ check }) {
  if (!check) return ["", "", remark("The check is answered once the editors above have no errors.")];
  if (!check.explanation) return ["", "No answer", remark(quoted(check.error))];
  const lacks = check.missing.length > 0 ? `: needs ${check.missing.join(", ")}` : "";
  return [...(DECISIONS[check.explanation.root.verdict] ?? ["warn", `Conditional${lacks}`]), proofTree(check.explanation, { isDraft: true })];
}

/** Whether the claim is proved for all subjects but the usersets that no relation accepts. */
const isNearlyProved = (judgement) => isProved(judgement) || judgement.example?.onlyUnacceptedUsersets;

/** One direction of a difference. `verb` is "allows" or "denies". */
function direction(verb, judgement, load) {
  const { tone, label } = answerOf(judgement);
  const { example } = judgement;
  const line = (kind, bold, rest) => h("div", { class: `direction ${kind}`, "data-direction": verb }, h("p", {}, h("b", {}, bold), rest), groundsOf(judgement, load));
  if (example?.onlyUnacceptedUsersets) return line("open", `${verb} more only for usersets that no relation accepts`, "; nothing more for all others (proved)");
  if (example) return line(tone, `${verb} more`, example.openForObjects ? "; not proved for other subjects" : "");
  return line(tone, `${label}: `, isProved(judgement) ? `${verb} nothing more` : `whether it ${verb} more`);
}

/** The difference to the live schema: its tone, its words, and the permissions. */
export function comparisonOf({ comparison }, load) {
  if (!comparison) return ["", "Not compared", remark("The schema has a problem.")];
  const { permissions, permissionCount, same, added, removed, error } = comparison;
  if (error) return ["", "Not compared", remark(quoted(error))];
  const changed = permissions.filter(({ gains, losses }) => ![gains, losses].every(isNearlyProved));
  const differing = changed.filter(({ gains, losses }) => [gains, losses].some((it) => it.example && !isNearlyProved(it))).length;
  const tally = [
    [differing, differing === 1 ? "differs" : "differ"],
    [changed.length - differing, "not proved the same"],
    [permissions.length - changed.length, "the same but for usersets"],
    [permissionCount - permissions.length, "not listed"],
    [same, "proved the same"],
    [added.length, "new"],
    [removed.length, "removed"],
  ].filter(([number]) => number > 0);
  const names = (what, list) => list.length > 0 && h("p", {}, `${what}: `, quoted(list.map((name) => `\`${name}\``).join(", ")));
  return [
    permissionCount + added.length + removed.length > 0 ? "warn" : same > 0 ? "good" : "",
    tally.map(([number, words]) => `${count(number)} ${words}`).join(", ") || "No permission to compare",
    permissions.map(({ definition, name, gains, losses }) =>
      h("div", { class: "compared" }, h("h3", {}, code(`${definition}#${name}`)), direction("allows", gains, load), direction("denies", losses, load)),
    ),
    same > 0 && h("p", {}, `${counted(same, permissionCount > 0 ? "other permission" : "permission")} ${same === 1 ? "is" : "are"} the same for all data (proved).`),
    names("New", added),
    names("Removed", removed),
  ];
}
