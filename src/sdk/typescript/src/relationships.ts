// The parts of a write (updates and preconditions), the patterns that match relationships, contextual relationships, and
// relationships as results.

import type { JsonObject, MessageInitShape } from '@bufbuild/protobuf';
import { timestampDate } from '@bufbuild/protobuf/wkt';
import * as core from '../generated/authzed/api/v1/core_pb.js';
import * as permissions from '../generated/authzed/api/v1/permission_service_pb.js';
import { InvalidRequest } from './errors.js';
import { type Context, invalid, refuseSpareArguments, requireOptions, requireText, toContext, toTimestamp } from './options.js';
import { type Names, type ObjectName, type Reference, type SubjectName, nameToText } from './references.js';
import { encode } from './transport.js';

export interface Qualifiers {
  /** The relationship counts only where this caveat holds. */
  caveat?: string | undefined;
  /** Values of the caveat's parameters. They are stored, and win over those of a check. */
  caveatContext?: Context | undefined;
  expiresAt?: Date | null | undefined;
}

/** A stored relationship. Its resource and subject can be passed to other calls. */
export interface Relationship {
  readonly resource: Reference;
  readonly relation: string;
  readonly subject: Reference;
  readonly caveat: string | undefined;
  readonly caveatContext: JsonObject | undefined;
  readonly expiresAt: Date | undefined;
}

/** The parts that a relationship must have. Leave a part out to match any; `undefined` is refused. */
export interface Pattern {
  resource?: ObjectName;
  resourceType?: string;
  relation?: string;
  subject?: SubjectName;
}

export const QUALIFIERS = ['caveat', 'caveatContext', 'expiresAt'];
const PATTERN = ['resource', 'resourceType', 'relation', 'subject'];
const MAX_CONTEXTUAL = 200;
/**
 * In Base64 and with their names, the headers then fit into the 128 KiB of a node. A larger request would get an error without a
 * reason, or end the connection that all calls share.
 */
const MAX_CONTEXTUAL_BYTES = 64 << 10;

/** A part of a request, which becomes a message once a client says how to spell ids. */
export class Part<Kind extends string> {
  readonly #build: (names: Names) => unknown;
  readonly kind: Kind;
  /** What the part says, so that tests can compare parts, and logs show them. */
  readonly content: Readonly<Record<string, unknown>>;

  /** @internal */
  constructor(kind: Kind, content: Record<string, unknown>, build: (names: Names) => Messages[Kind & keyof Messages]) {
    this.kind = kind;
    this.content = Object.freeze(content);
    this.#build = build;
    Object.freeze(this);
  }

  /** @internal */
  static toWire<Kind extends keyof Messages>(kind: Kind, part: Part<Kind>, names: Names): Messages[Kind] {
    if (!(part instanceof Part) || part.kind !== kind) throw invalid(`the ${kind}`, `the result of ${MAKERS[kind]}`, part);
    return part.#build(names) as Messages[Kind];
  }
}

/** @internal */
interface Messages {
  update: MessageInitShape<typeof core.RelationshipUpdateSchema>;
  pattern: MessageInitShape<typeof permissions.RelationshipFilterSchema>;
  precondition: MessageInitShape<typeof permissions.PreconditionSchema>;
}

const MAKERS = {
  update: 'touch(), create() or remove()',
  pattern: 'matching()',
  precondition: 'mustExist() or mustNotExist()',
};

export type Update = Part<'update'>;
export type Matching = Part<'pattern'>;
export type Precondition = Part<'precondition'>;

/** Writes the relationship. If it exists, this replaces its caveat and expiration. */
export function touch(resource: ObjectName, relation: string, subject: SubjectName, qualifiers: Qualifiers = {}): Update {
  refuseSpareArguments(arguments, 4);
  return update(core.RelationshipUpdate_Operation.TOUCH, resource, relation, subject, qualifiers);
}

/** Creates the relationship. If it exists, the whole write fails with `AlreadyExists`. */
export function create(resource: ObjectName, relation: string, subject: SubjectName, qualifiers: Qualifiers = {}): Update {
  refuseSpareArguments(arguments, 4);
  return update(core.RelationshipUpdate_Operation.CREATE, resource, relation, subject, qualifiers);
}

/** Deletes the relationship, if it exists. */
export function remove(resource: ObjectName, relation: string, subject: SubjectName): Update {
  refuseSpareArguments(arguments, 3, 'call it once for each relationship');
  return update(core.RelationshipUpdate_Operation.DELETE, resource, relation, subject, {});
}

function update(
  operation: core.RelationshipUpdate_Operation,
  resource: ObjectName,
  relation: string,
  subject: SubjectName,
  qualifiers: Qualifiers,
): Update {
  requireOptions(qualifiers, QUALIFIERS);
  const context = toContext('caveatContext', qualifiers.caveatContext);
  const hasCaveat = qualifiers.caveat !== undefined || context !== undefined;
  const rest = {
    relation: requireText('the relation', relation),
    optionalCaveat: hasCaveat ? { caveatName: requireText('caveat', qualifiers.caveat), context } : undefined,
    optionalExpiresAt: toTimestamp('expiresAt', qualifiers.expiresAt),
  };
  const content = {
    operation: core.RelationshipUpdate_Operation[operation].toLowerCase(),
    resource: nameToText(resource),
    relation,
    subject: nameToText(subject),
    ...(hasCaveat && { caveat: qualifiers.caveat, caveatContext: context }),
    ...(qualifiers.expiresAt && { expiresAt: qualifiers.expiresAt.toISOString() }),
  };
  return new Part('update', content, (names) => ({
    operation,
    relationship: { resource: names.object(resource), subject: names.subject(subject), ...rest },
  }));
}

/** The relationships that have all the given parts. A subject matches exactly: `group:eng` is not `group:eng#member`. */
export function matching(pattern: Pattern): Matching {
  refuseSpareArguments(arguments, 1, 'put all parts into one object');
  requireOptions(pattern, PATTERN, 'the parts of a pattern');
  // On the wire, an empty part matches anything: a deletion would then empty a whole type.
  const parts = Object.entries(pattern);
  const empty = parts.find(([, part]) => part === undefined || part === null || part === '');
  if (empty) throw invalid(`the ${empty[0]} of a pattern`, 'given or left out', empty[1]);
  if (parts.length === 0 || ('resource' in pattern && 'resourceType' in pattern)) {
    throw new InvalidRequest('a pattern needs at least one part, and not both `resource` and `resourceType`');
  }
  const { resource, resourceType, relation, subject } = pattern;
  const content = Object.fromEntries(parts.map(([name, part]) => [name, nameToText(part)]));
  return new Part('pattern', content, (names) => {
    const object = resource === undefined ? undefined : names.object(resource);
    const holder = subject === undefined ? undefined : names.subject(subject);
    return {
      resourceType: resourceType === undefined ? object?.objectType : requireText('resourceType', resourceType),
      optionalResourceId: object?.objectId,
      optionalRelation: relation === undefined ? '' : requireText('the relation', relation),
      optionalSubjectFilter: holder && {
        subjectType: holder.object.objectType,
        optionalSubjectId: holder.object.objectId,
        optionalRelation: { relation: holder.optionalRelation },
      },
    };
  });
}

/** The write fails with `PreconditionFailed` unless a relationship matches. */
export function mustExist(pattern: Matching): Precondition {
  refuseSpareArguments(arguments, 1, 'call it once for each pattern');
  return precondition(permissions.Precondition_Operation.MUST_MATCH, pattern);
}

/** The write fails with `PreconditionFailed` if a relationship matches. */
export function mustNotExist(pattern: Matching): Precondition {
  refuseSpareArguments(arguments, 1, 'call it once for each pattern');
  return precondition(permissions.Precondition_Operation.MUST_NOT_MATCH, pattern);
}

function precondition(operation: permissions.Precondition_Operation, pattern: Matching): Precondition {
  const content = { mustExist: operation === permissions.Precondition_Operation.MUST_MATCH, ...pattern?.content };
  return new Part('precondition', content, (names) => ({ operation, filter: Part.toWire('pattern', pattern, names) }));
}

/** @internal The values of the metadata with a query's contextual relationships. */
export function toContextual(relationships: readonly Update[], names: Names): Buffer[] {
  // The null of a cache miss must not drop a ban.
  if (!Array.isArray(relationships)) throw invalid('relationships', 'an array, or [] if there are none', relationships);
  const encoded = [...relationships].map((it: unknown) => {
    if (!(it instanceof Part) || it.content.operation !== 'touch') {
      throw invalid('a contextual relationship', 'the result of touch()', it);
    }
    return encode(core.RelationshipSchema, Part.toWire('update', it, names).relationship ?? {});
  });
  const bytes = encoded.reduce((sum, it) => sum + it.length, 0);
  if (encoded.length > MAX_CONTEXTUAL || bytes > MAX_CONTEXTUAL_BYTES) {
    throw new InvalidRequest(
      `the query has ${encoded.length} contextual relationships with ${bytes} bytes, but the limits are ${MAX_CONTEXTUAL} and ` +
        `${MAX_CONTEXTUAL_BYTES}; send fewer, or store them`,
    );
  }
  return encoded;
}

/** @internal */
export function toRelationship(found: core.Relationship | undefined, names: Names): Relationship {
  return {
    resource: names.reference(found?.resource),
    relation: found?.relation ?? '',
    subject: names.reference(found?.subject?.object, found?.subject?.optionalRelation),
    caveat: found?.optionalCaveat?.caveatName,
    caveatContext: found?.optionalCaveat?.context,
    expiresAt: found?.optionalExpiresAt && timestampDate(found.optionalExpiresAt),
  };
}
