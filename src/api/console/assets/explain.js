// The page that makes a check and explains its result.

import { code, h } from "./dom.js";
import { askAt, contextOf, namesOf, queryForm, whenOf } from "./form.js";
import { linkTo } from "./link.js";
import { objectOf, subjectOf, typeOf } from "./names.js";
import { TYPED_PROOF, explanationOf, proofTree, suspension } from "./proof.js";
import { recordsOf } from "./records.js";
import { indexOf } from "./zookie.js";

const ANSWERS = {
  PERMISSIONSHIP_HAS_PERMISSION: { tone: "good", word: "Allowed" },
  PERMISSIONSHIP_NO_PERMISSION: { tone: "bad", word: "Denied" },
  PERMISSIONSHIP_CONDITIONAL_PERMISSION: { tone: "warn", word: "Conditional" },
};

/** Makes the check that the values of a form name, with its explanation; `more` are further members of the request. */
export async function check(values, signal, more = {}) {
  const query = { resource: objectOf(values.resource, "resource"), permission: values.permission, subject: subjectOf(values.subject) };
  return askAt(values, "/v1/permissions/check", { ...query, withTracing: true, ...contextOf(values.context), ...more }, { signal, headers: TYPED_PROOF });
}

export const decisionOf = (answer) => ANSWERS[answer.permissionship] ?? { tone: "warn", word: "Unknown answer; treat it as denied" };

function addContext(control, names) {
  let known = {};
  try {
    known = contextOf(control.value).context ?? {};
  } catch {
    // Unreadable values are replaced.
  }
  for (const name of names) if (!Object.hasOwn(known, name)) known[name] = "";
  control.value = JSON.stringify(known, null, 2);
  control.dispatchEvent(new Event("input", { bubbles: true }));
  control.focus();
}

/** The two lists next to a check. */
function lists(values) {
  const { resource, permission, subject, context } = values;
  const shared = { permission, context, ...whenOf(values) };
  const subjects = subject.replace(/:[^#]*/, "");
  return h(
    "p",
    { class: "chips" },
    h("a", { class: "chip", href: linkTo("access", { list: "subjects", resource, type: subjects, ...shared }) }, "Who else?"),
    h("a", { class: "chip", href: linkTo("access", { list: "objects", subject, type: typeOf(resource), ...shared }) }, "What else?"),
  );
}

async function answer(values, { signal, controls }) {
  const answered = await check(values, signal);
  const { tone, word } = decisionOf(answered);
  const missing = answered.partialCaveatInfo?.missingRequiredContext ?? [];
  const token = answered.checkedAt?.token ?? "";
  const index = indexOf(token);
  const explanation = explanationOf(answered);
  const records = explanation && (await recordsOf(explanation, values, signal));
  return [
    h("div", { class: `answer ${tone}`, role: "status", "data-answer": word }, h("strong", {}, word), index && h("span", {}, `at index ${index}`)),
    suspension(explanation),
    missing.length > 0 &&
      h(
        "div",
        { class: "notice warn" },
        h("p", {}, "It depends on missing values:"),
        h("p", { class: "chips" }, missing.map((name) => h("code", { class: "chip" }, name))),
        h("button", { type: "button", class: "quiet", onclick: () => addContext(controls.context, missing) }, "Add them to the context"),
      ),
    h("div", { class: "beside" }, h("p", { class: "token" }, h("span", { class: "label" }, "Zookie"), code(token)), lists(values)),
    explanation && h("h2", {}, "Reasons"),
    explanation && proofTree(explanation, { when: whenOf(values), records }),
  ];
}

const objects = (types) => types.map((it) => `${it.name}:`);

/** The page. */
export function explainPage(root, { values }) {
  root.append(h("h1", {}, "Explain a check"), h("p", { class: "lead" }, "Does a user have a permission on an object, and why?"));
  const fields = {
    resource: { label: "Resource", placeholder: "document:roadmap", hasId: true, suggest: objects },
    permission: { label: "Permission", placeholder: "view", suggest: (types, { resource }) => namesOf(types, typeOf(resource)) },
    subject: { label: "Subject", placeholder: "user:ada", hasId: true, suggest: objects },
  };
  return queryForm(root, { values, fields, hasContext: true, action: "Explain", answer });
}
