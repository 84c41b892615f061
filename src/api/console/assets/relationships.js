// The page of the stored relationships of an object or a person, in both directions. Every name in it leads to its own.

import { code, h } from "./dom.js";
import { askAt, errorNotice, peopleIn, queryForm, stateText, whenOf } from "./form.js";
import { linkTo } from "./link.js";
import { objectLink, objectOf, objectText, qualifiers, subjectText } from "./names.js";
import { BATCH, batchOf, nothing, paged } from "./pager.js";
import { isValueType } from "./values.js";

const SHOWN_QUERIES = 12;

/** The columns of a table of relationships. */
const COLUMNS = {
  Resource: (it, when) => code(objectLink(objectText(it.resource), when)),
  Relation: (it) => h("code", { class: "relation" }, it.relation),
  Subject: (it, when) => code(objectLink(subjectText(it.subject), when)),
};

/** The relationships that match a filter, under a heading. With `isOptional`, nothing if there are none. */
async function section(id, title, relationshipFilter, columns, values, signal, isOptional) {
  const userset = ({ subject }) => !columns.includes("Subject") && subject.optionalRelation && h("span", { class: "tag" }, `for its #${subject.optionalRelation}`);
  const cell = (it) => (name, at) => h("td", {}, COLUMNS[name](it, whenOf(values)), at === columns.length - 1 && [userset(it), qualifiers(it)]);
  const head = () => h("thead", {}, h("tr", {}, columns.map((name) => h("th", { scope: "col" }, name))));
  const list = await paged({
    name: `${id}-page`,
    read: (optionalCursor) => askAt(values, "/v1/relationships/read", { relationshipFilter, optionalLimit: BATCH, optionalCursor }, { signal, maxAnswers: BATCH }).then(batchOf),
    draw: (found) => h("table", {}, head(), h("tbody", {}, found.map(({ relationship }) => h("tr", {}, columns.map(cell(relationship)))))),
    state: (it) => stateText(it.readAt),
    none: () => !isOptional && nothing("None."),
  });
  return list && h("section", { id }, h("h2", {}, title), list);
}

/** Links to the lists about an object: who has its permissions, and where it has any. */
function queries(object, type, types, when) {
  const people = peopleIn(types);
  const own = types.find((it) => it.name === type);
  const names = (own?.permissions?.length ? own.permissions : (own?.relations ?? [])).slice(0, SHOWN_QUERIES);
  const link = (text, values) => h("a", { class: "chip", href: linkTo("access", { ...values, ...when }) }, text);
  return h(
    "p",
    { class: "chips" },
    names.map(({ name }) => link(["Who has ", code(name), "?"], { list: "subjects", resource: object, permission: name, type: people })),
    (names.length === 0 || type === people) && link("What can they see?", { list: "objects", subject: object }),
  );
}

function overview(types, when) {
  if (types.length === 0) return nothing("There is no schema yet.");
  const link = ({ name }) => h("a", { class: "chip", href: linkTo("relationships", { object: name, ...when }) }, code(name));
  return [h("h2", {}, "Or choose a type"), h("p", { class: "chips" }, types.map(link))];
}

async function answer(values, { signal, types, schemaError }) {
  const object = values.object.split("#")[0].replace(/:$/, "");
  if (!object && schemaError) throw schemaError;
  if (!object) return overview(types, whenOf(values));
  const { objectType: type, objectId: id } = object.includes(":") ? objectOf(object, "object") : { objectType: object };
  const all = Object.keys(COLUMNS);
  // A wildcard and a value are only ever subjects.
  const isObject = id !== "*" && !isValueType(type);
  // People seldom have relationships of their own.
  const isPerson = type === peopleIn(types) || types.find((it) => it.name === type)?.relations.length === 0;
  const own = isObject && section("own", id ? "Its relationships" : "Relationships of this type", { resourceType: type, optionalResourceId: id }, id ? all.slice(1) : all, values, signal, isPerson);
  const subject = { optionalSubjectFilter: { subjectType: type, optionalSubjectId: id } };
  const named = section("named", "Where it is the subject", subject, id ? all.slice(0, 2) : all, values, signal);
  const [first, second] = await Promise.allSettled([own, named]);
  // A key may be allowed one of the lists only.
  if (second.reason && !first.value) throw first.reason ?? second.reason;
  const lists = [first, second].map(({ value, reason }) => (reason ? errorNotice(reason) : value));
  return [id && isObject && queries(object, type, types, whenOf(values)), h("div", { class: id ? "halves" : "" }, lists)];
}

/** The page. */
export function relationshipsPage(root, { values }) {
  root.append(h("h1", {}, "Relationships"), h("p", { class: "lead" }, "What is stored about an object or a person. Every name leads to its own relationships."));
  const object = { label: "Object, person or type", placeholder: "user:ada", hasId: true, isOptional: true, suggest: (types) => types.map((it) => `${it.name}:`) };
  return queryForm(root, { values, fields: { object }, action: "Show", answer });
}
