// The records of writes: when, through which key, and why.

import { h } from "./dom.js";
import { askAt } from "./form.js";

/** Relationships of one explanation whose records are read, each with a call. */
const MAX_RECORDS = 60;

/** A time as 2026-12-01 10:00:00 UTC. */
export const timeText = (time) => `${new Date(time).toISOString().slice(0, 19).replace("T", " ")} UTC`;

/** The key, the actor and the reason of a write. Whoever writes chooses the last two, so their direction of writing ends with them. */
export const author = ({ key, actor, reason }) => [key ? ["by ", h("b", {}, key)] : "by the cluster", actor && [" for ", h("bdi", {}, actor)], reason && [": ", h("bdi", {}, reason)]];

export const authorText = (record) => h("span", {}, author(record)).textContent;

const examinedIn = (proof) => proof.steps.flatMap((step) => [step.relationship ?? [], step.proof ? examinedIn(step.proof) : []].flat());

function only({ resource, relation, subject }) {
  const { objectType, objectId } = subject.object;
  const optionalSubjectFilter = { subjectType: objectType, optionalSubjectId: objectId, optionalRelation: { relation: subject.optionalRelation ?? "" } };
  return { resourceType: resource.objectType, optionalResourceId: resource.objectId, optionalRelation: relation, optionalSubjectFilter };
}

/** The records of the writes in an explanation, by their indexes, for the state that the values of a form name. */
export async function recordsOf(explanation, values, signal) {
  const writes = new Map(examinedIn(explanation.root).map((it) => [it.writtenAt, it.relationship]));
  // Without its record, a write is still shown by its index.
  const read = (relationship) => askAt(values, "/quorate/v1/relationships/log", { filter: only(relationship) }, { signal }).catch(() => ({}));
  const answers = await Promise.all([...writes.values()].slice(0, MAX_RECORDS).map(read));
  return new Map(answers.flatMap((answer) => answer.relationships ?? []).map((logged) => [logged.index, logged.write]));
}
