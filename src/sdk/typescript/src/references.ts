// How applications name objects and subjects.
//
// Invariant: a string or a pair names exactly one object, whatever a user put into it. Only `everyone`, `members`, `value`
// and the client's own results make a `Reference`, which JSON from a request cannot imitate.

import { inspect, types } from 'node:util';
import { InvalidRequest } from './errors.js';
import { invalid, requireDate, requireText } from './options.js';

export type Id = string | number | bigint;
/** `'note:7'`, or the pair `['note', 7]`. */
export type ObjectName = string | readonly [type: string, id: Id] | Reference;
/** An object, or the result of `everyone`, `members` or `value`. */
export type SubjectName = ObjectName | Members;
export type Value = boolean | number | bigint | string | Date;
export type ValueType = 'bool' | 'int' | 'uint' | 'double' | 'string' | 'timestamp' | 'duration' | 'ipaddress';

export interface WireObject {
  objectType: string;
  objectId: string;
}

export interface WireSubject {
  object: WireObject;
  optionalRelation: string;
}

const WILDCARD = '*';

/** An object or a subject as the cluster has it. */
export class Reference {
  readonly #storedId: string;

  /** @internal */
  constructor(type: string, id: string, relation?: string, storedId = id) {
    this.type = type;
    this.id = id;
    this.relation = relation;
    this.#storedId = storedId;
  }

  readonly type: string;
  /** With `escapeIds`, the id before escaping. */
  readonly id: string;
  /** For a set of subjects, such as `member` in `group:eng#member`. */
  readonly relation: string | undefined;

  /** @internal */
  get wire(): WireSubject {
    return { object: { objectType: this.type, objectId: this.#storedId }, optionalRelation: this.relation ?? '' };
  }

  toString(): string {
    return `${this.type}:${this.id}${this.relation ? `#${this.relation}` : ''}`;
  }
}

/** @internal The result of `value`. Its `id` is the value as people write it. */
export class AttributeValue extends Reference {}

/** The result of `members`. The client escapes the object's id later, if it is set to. */
export class Members {
  readonly #object: ObjectName;
  /** `type:id`, for comparisons and logs. */
  readonly object: string;
  readonly relation: string;

  /** @internal */
  constructor(object: ObjectName, relation: string) {
    this.#object = object;
    this.object = nameToText(object);
    this.relation = requireText('the relation', relation);
    Object.freeze(this);
  }

  /** @internal */
  toWire(names: Names): WireSubject {
    return { object: names.object(this.#object), optionalRelation: this.relation };
  }

  toString(): string {
    return `${this.object}#${this.relation}`;
  }
}

/** @internal A name for comparisons and logs. The client validates the name later. */
export function nameToText(name: SubjectName): string {
  if (name instanceof Reference || name instanceof Members) return String(name);
  const parts: unknown[] = Array.isArray(name) ? name : [name];
  const text = parts.map((part) => (typeof part === 'object' ? inspect(part) : String(part))).join(':');
  // One object with an odd id must not look like `everyone` or `members`.
  return /[*#"]/.test(text) ? JSON.stringify(text) : text;
}

/** In the result of `lookupSubjects`: every subject of the type has the permission, except the `excluded` ids. */
export class Everyone {
  constructor(readonly excluded: readonly string[]) {}
}

/** All subjects of a type: the wildcard `user:*`. */
export function everyone(type: string): Reference {
  return new Reference(requireText('the type', type), WILDCARD);
}

/** All subjects that have `relation` to `object`, such as `group:eng#member`. */
export function members(object: ObjectName, relation: string): Members {
  return new Members(object, relation);
}

/** The value of an attribute, as the subject of a relationship. Without `type`, a whole number is an `int`. */
export function value(given: Value, type: ValueType = typeOf(given)): Reference {
  const text = spell(given, type);
  return new AttributeValue(type, text, undefined, escapeId(text) || '=');
}

function typeOf(given: Value): ValueType {
  if (types.isDate(given)) return 'timestamp';
  if (typeof given === 'boolean') return 'bool';
  if (typeof given === 'string') return 'string';
  return typeof given === 'bigint' || Number.isInteger(given) ? 'int' : 'double';
}

/** The only spelling that a node accepts: no exponent, and no zeros at the end of a fraction. */
function spell(given: Value, type: ValueType): string {
  if (types.isDate(given))
    return requireDate('the value', given)
      .toISOString()
      .replace(/\.?0*Z$/, 'Z');
  if (typeof given === 'string') return given && requireText('the value', given);
  if (typeof given === 'boolean' || typeof given === 'bigint' || Number.isSafeInteger(given)) return String(given);
  if (type !== 'double' || !Number.isFinite(given)) {
    throw invalid('the value', 'a boolean, a string, a Date, a bigint, a safe integer or a finite double', given);
  }
  return given.toLocaleString('en-US', { useGrouping: false, maximumSignificantDigits: 21 });
}

function escapeId(text: string): string {
  return text.replace(/[^\w/|+-]+/g, (run) => Buffer.from(run).toString('hex').toUpperCase().replace(/../g, '=$&'));
}

/** Converts between the application's names and the cluster's. */
export class Names {
  constructor(readonly escapeIds: boolean) {}

  object(name: ObjectName): WireObject {
    if (name instanceof Reference && !name.relation && name.wire.object.objectId !== WILDCARD) return name.wire.object;
    if (typeof name === 'string' && name.includes(':')) {
      const colon = name.indexOf(':');
      return this.#fromParts(name.slice(0, colon), name.slice(colon + 1), false);
    }
    if (Array.isArray(name) && name.length === 2) return this.#fromParts(name[0], name[1], this.escapeIds);
    throw invalid('an object', "'type:id' or ['type', id]", name);
  }

  subject(name: SubjectName): WireSubject {
    if (name instanceof Members) return name.toWire(this);
    return name instanceof Reference ? name.wire : { object: this.object(name), optionalRelation: '' };
  }

  /** The application's id for a stored one; undefined if escaping makes no such id. */
  id(storedId: string): string | undefined {
    if (!this.escapeIds) return storedId;
    const bytes = storedId.replace(/=([0-9A-F]{2})/g, (_, digits: string) => String.fromCharCode(parseInt(digits, 16)));
    const text = Buffer.from(bytes, 'latin1').toString();
    return escapeId(text) === storedId ? text : undefined;
  }

  /** A fixed value of a filter. A node takes the id of a relation's object escaped, but the value of an attribute plain. */
  fixedValue(what: string, given: Id | boolean | ObjectName): string {
    if (given instanceof AttributeValue) return given.id;
    if (typeof given === 'object') return this.object(given).objectId;
    if (typeof given === 'boolean' || typeof given === 'bigint' || Number.isSafeInteger(given)) return String(given);
    const text = requireText(what, given);
    if (!this.escapeIds || escapeId(text) === text) return text;
    throw invalid(what, "['type', id] for a relation, or value(…) for an attribute", given);
  }

  reference(object: WireObject | undefined, relation?: string): Reference {
    const { objectType = '', objectId = '' } = object ?? {};
    return new Reference(objectType, this.id(objectId) ?? objectId, relation || undefined, objectId);
  }

  #fromParts(type: unknown, id: unknown, mayBeAnyText: boolean): WireObject {
    const objectType = requireText('the type of an object', type);
    const isInteger = typeof id === 'bigint' || Number.isSafeInteger(id);
    const text = isInteger ? String(id) : requireText(`the id of a ${objectType}, if not an integer,`, id);
    if (!mayBeAnyText && (text === WILDCARD || text.includes('#') || objectType.includes('#'))) {
      const name = JSON.stringify(`${objectType}:${text}`.slice(0, 80));
      throw new InvalidRequest(`${name} is not one object; for several subjects, use everyone() or members()`);
    }
    return { objectType, objectId: this.escapeIds ? escapeId(text) : text };
  }
}
