// The console's page of lookups: the subjects that have a permission on an object, and the objects on which a subject
// has it. A row expands to show why.

import { code, count, fillWith, h, quiet } from "./dom.js";
import { check, decisionOf } from "./explain.js";
import { askAt, contextOf, errorNotice, isPast, namesOf, peopleIn, queryForm, stateText, whenOf } from "./form.js";
import { linkTo } from "./link.js";
import { inPlain, objectLink, objectOf, subjectOf, typeOf } from "./names.js";
import { BATCH, batchOf, nothing, paged } from "./pager.js";
import { explanationOf, proofTree, suspension } from "./proof.js";
import { recordsOf } from "./records.js";

const CONDITIONAL = "LOOKUP_PERMISSIONSHIP_CONDITIONAL_PERMISSION";

/** The check of a row, in the state of its list. If that can no longer be read, as under a floor, in a newer one. */
async function checkRow(query, zookie, signal) {
  if (isPast(query)) return check(query, signal);
  const exact = { consistency: { atExactSnapshot: zookie } };
  return check(query, signal, exact).catch(() => check({ ...query, mode: "fresh", zookie: zookie.token }, signal));
}

/** A wildcard cannot be checked. An id that no relationship names has just what everybody has. */
const anybody = (type) => `${type}:anybody-${crypto.getRandomValues(new Uint32Array(2)).join("")}`;

async function way(query, zookie, name, signal) {
  const isEverybody = query.subject.endsWith(":*");
  const subject = isEverybody ? anybody(typeOf(query.subject)) : query.subject;
  const answer = await checkRow({ ...query, subject }, zookie, signal);
  const when = whenOf(query);
  const explanation = explanationOf(answer);
  const records = explanation && (await recordsOf(explanation, query, signal));
  const isDenied = decisionOf(answer).tone === "bad";
  return [
    isDenied && h("p", { class: "notice warn" }, "No longer allowed, ", stateText(answer.checkedAt), "."),
    suspension(explanation),
    explanation && proofTree(explanation, { when, records, isWay: !isDenied }),
    h(
      "p",
      { class: "chips" },
      !isEverybody && h("a", { class: "chip", href: linkTo("explain", query) }, "All reasons"),
      h("a", { class: "chip", href: linkTo("relationships", { object: name.split("#")[0], ...when }) }, "Its relationships"),
    ),
  ];
}

const condition = ({ permissionship, partialCaveatInfo }) =>
  permissionship === CONDITIONAL && h("span", { class: "tag open" }, `depends on ${(partialCaveatInfo?.missingRequiredContext ?? []).join(", ") || "the context"}`);

/** One row. Its check is made when it is first opened, and again if that failed. `more()` gives what stands above the path. */
function row(name, query, zookie, signal, tags, more) {
  const body = h("div", { class: "way" }, quiet("p", "Looking for the path…"));
  let isKnown = false;
  const open = async ({ target }) => {
    if (!target.open || isKnown) return;
    isKnown = true;
    const failed = (error) => ((isKnown = false), errorNotice(error));
    fillWith(body, await more?.(), await way(query, zookie, name, signal).catch(failed));
  };
  return h("details", { class: "entry", "data-name": name, ontoggle: open }, h("summary", {}, code(name), inPlain(name), tags), body);
}

function exceptions(type, excluded, when) {
  const name = (it) => code(objectLink(`${type}:${it.subjectObjectId}`, when), condition(it));
  const draw = (shown) => h("p", { class: "chips except" }, h("span", { class: "label" }, "Except"), shown.map(name));
  return paged({ read: () => ({ rows: excluded }), draw, none: () => undefined });
}

/** Whether everybody has the permission. The wildcard is the last row of a list, so a list with several pages says so above. */
async function everybodyNotice(query, type, zookie, signal) {
  const { resource, permission } = query;
  const notice = (tone, ...text) => h("p", { class: `notice everybody ${tone}` }, text);
  const checked = await checkRow({ ...query, subject: anybody(type) }, zookie, signal).catch((error) => ({ error }));
  if (checked.error) return notice("warn", `Whether every ${type} has ${permission} could not be checked (${checked.error.message}). If so, the last row is `, code(`${type}:*`), ".");
  const { tone } = decisionOf(checked);
  if (tone === "bad") return notice("none", `Only the subjects in this list have ${permission} on ${resource}.`);
  const who = h("strong", {}, `Every ${type} has ${permission} on ${resource}${tone === "good" ? "" : ", depending on the context"}.`);
  return notice("warn", who, " The last row, ", code(`${type}:*`), ", lists any exceptions.");
}

async function subjects(values, { signal, types, schemaError }) {
  const { resource, permission, context } = values;
  const wanted = values.type || peopleIn(types);
  if (!wanted) throw schemaError ?? new Error("Enter the type of the subjects, such as user or group#member.");
  const [type, relation = ""] = wanted.split("#");
  const request = { resource: objectOf(resource, "resource"), permission, subjectObjectType: type, optionalSubjectRelation: relation, ...contextOf(context) };
  const when = whenOf(values);
  const query = { resource, permission, context, ...when };
  const draw = ({ subject: it, excludedSubjects: excluded = [], lookedUpAt }) => {
    const subject = `${type}:${it.subjectObjectId}${relation && `#${relation}`}`;
    const everybody = it.subjectObjectId === "*" && h("span", { class: "tag open" }, excluded.length > 0 ? `everybody except ${count(excluded.length)}` : "everybody");
    return row(subject, { ...query, subject }, lookedUpAt, signal, [everybody, condition(it)], () => exceptions(type, excluded, when));
  };
  let zookie;
  const read = async (optionalCursor) => {
    const found = await askAt(values, "/v1/permissions/subjects", { ...request, optionalConcreteLimit: BATCH, optionalCursor }, { signal, maxAnswers: BATCH });
    zookie ??= found[0]?.lookedUpAt;
    return batchOf(found);
  };
  const none = () => nothing(`No ${wanted} has ${permission} on ${resource}.`);
  const list = await paged({ name: "page", read, draw: (found) => found.map(draw), state: (it) => stateText(it.lookedUpAt), none });
  return [!relation && list.querySelector(".turn") && (await everybodyNotice(query, type, zookie, signal)), list];
}

async function objects(values, { signal }) {
  const { subject, permission, type, context } = values;
  const request = { resourceObjectType: type, permission, subject: subjectOf(subject), ...contextOf(context) };
  const draw = (it) => {
    const resource = `${type}:${it.resourceObjectId}`;
    return row(resource, { resource, permission, subject, context, ...whenOf(values) }, it.lookedUpAt, signal, condition(it));
  };
  return paged({
    name: "page",
    read: (optionalCursor) => askAt(values, "/v1/permissions/resources", { ...request, optionalLimit: BATCH, optionalCursor }, { signal, maxAnswers: BATCH }).then(batchOf),
    draw: (found) => found.map(draw),
    state: (it) => stateText(it.lookedUpAt),
    // The list of a suspended subject is empty, too. Only an explanation says so, which may be about any object.
    none: async () => {
      const answer = await check({ ...values, resource: `${type}:any` }, signal).catch(() => undefined);
      return suspension(explanationOf(answer)) || nothing(`${subject} has ${permission} on no ${type}.`);
    },
  });
}

const typeNames = (types) => types.map((it) => it.name);
const prefixes = (types) => types.map((it) => `${it.name}:`);

const LISTS = {
  subjects: {
    name: "Who can see this?",
    answer: subjects,
    fields: {
      resource: { label: "Resource", placeholder: "document:roadmap", hasId: true, suggest: prefixes },
      permission: { label: "Permission", placeholder: "view", suggest: (types, { resource }) => namesOf(types, typeOf(resource)) },
      type: { label: "Subject type", placeholder: "user", isOptional: true, suggest: typeNames },
    },
  },
  objects: {
    name: "What can they see?",
    answer: objects,
    fields: {
      subject: { label: "Subject", placeholder: "user:ada", hasId: true, suggest: prefixes },
      type: { label: "Object type", placeholder: "document", suggest: typeNames },
      permission: { label: "Permission", placeholder: "view", suggest: (types, { type }) => namesOf(types, type) },
    },
  },
};

/** The page. */
export function accessPage(root, { values }) {
  const list = values.list === "objects" ? "objects" : "subjects";
  const tab = ([id, { name }]) => h("a", { href: linkTo("access", { list: id, ...whenOf(values) }), "aria-current": id === list && "true" }, name);
  root.append(
    h("h1", {}, "Access"),
    h("p", { class: "lead" }, "Expand a row to see the relationships that grant the permission."),
    h("nav", { class: "tabs", "aria-label": "Lists" }, Object.entries(LISTS).map(tab)),
  );
  return queryForm(root, { values, fixed: { list }, ...LISTS[list], hasContext: true, action: "List" });
}
