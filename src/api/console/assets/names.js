// Objects, subjects and relationships: from text, as text, and as links to their relationships.

import { code, h } from "./dom.js";
import { linkTo } from "./link.js";
import { isValueType, plain, unescaped } from "./values.js";

export function objectOf(text, what) {
  const colon = text.indexOf(":");
  if (colon < 1 || colon === text.length - 1) throw new Error(`Write the ${what} as type:id.`);
  return { objectType: text.slice(0, colon), objectId: text.slice(colon + 1) };
}

export function subjectOf(text) {
  const hash = text.indexOf("#");
  const object = objectOf(hash < 0 ? text : text.slice(0, hash), "subject");
  return hash < 0 ? { object } : { object, optionalRelation: text.slice(hash + 1) };
}

export const typeOf = (text = "") => text.split(":")[0];

export const objectText = ({ objectType, objectId }) => `${objectType}:${objectId}`;

export const subjectText = ({ object, optionalRelation }) => `${objectText(object)}${optionalRelation ? `#${optionalRelation}` : ""}`;

export const relationshipText = (it) => `${objectText(it.resource)}#${it.relation}@${subjectText(it.subject)}`;

/** What stands beside an escaped id. */
export function inPlain(text) {
  const id = /:([\w/|+=-]+)(#|$)/.exec(text)?.[1] ?? "";
  const said = unescaped(id) ?? id;
  return said !== id && !/\p{C}/u.test(said) && !isValueType(typeOf(text)) && h("bdi", { class: "tag" }, said);
}

/** An object or subject that leads to its relationships, in the state that `when` names. */
export const objectLink = (text, when = {}) => [h("a", { href: linkTo("relationships", { object: plain(text.split("#")[0]), ...when }) }, plain(text)), inPlain(text)];

/** The text of a relationship, with a link at each end. */
export function linked(text, when) {
  const [, resource, relation, subject] = /^([^#]+)(#[^@]+@)(.+)$/.exec(text) ?? [];
  return code(resource ? [objectLink(resource, when), h("wbr"), relation, h("wbr"), objectLink(subject, when)] : text);
}

export function qualifiers({ optionalCaveat: caveat, optionalExpiresAt: end }) {
  const context = caveat?.context && Object.keys(caveat.context).length > 0 ? ` ${JSON.stringify(caveat.context)}` : "";
  return [
    caveat?.caveatName && h("span", { class: "tag" }, `if ${caveat.caveatName}`, context && code(context)),
    end && h("span", { class: "tag" }, `until ${end}`),
  ];
}

/** A relationship in each spelling that a page shows, for a search: as stored, with unescaped ids, and with plain values. */
export function searchText(it) {
  const spelled = (spell) => `${spell(objectText(it.resource))}#${it.relation}@${spell(subjectText(it.subject))}`;
  const tags = qualifiers(it).filter(Boolean).map((tag) => tag.textContent);
  return [relationshipText(it), spelled((text) => unescaped(text) ?? text), spelled(plain), ...tags].join(" ");
}
