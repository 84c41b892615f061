// The client: each call that an application makes, as a request and a result. Retries are in failover.ts.

import { randomBytes, randomUUID } from 'node:crypto';
import { type DescMessage, type JsonObject, type MessageInitShape, type MessageShape } from '@bufbuild/protobuf';
import { create, fromJson, toJson } from '@bufbuild/protobuf';
import { type Cursor, RelationshipUpdate_Operation } from '../generated/authzed/api/v1/core_pb.js';
import * as permissions from '../generated/authzed/api/v1/permission_service_pb.js';
import { SchemaService } from '../generated/authzed/api/v1/schema_service_pb.js';
import { ConsistencyService } from '../generated/quorate/v1/consistency_pb.js';
import { type FilterResourcesResponse, FilterService } from '../generated/quorate/v1/filter_pb.js';
import { ObjectService } from '../generated/quorate/v1/object_pb.js';
import { RelationService } from '../generated/quorate/v1/relation_pb.js';
import { StoreService } from '../generated/quorate/v1/store_pb.js';
import { SuspensionService } from '../generated/quorate/v1/suspension_pb.js';
import { AbortError, AlreadyExists, Denied, InvalidRequest, QuorateError } from './errors.js';
import { Explanation } from './explanations.js';
import { type Call, IDEMPOTENCY_KEY } from './failover.js';
import { Failure } from './failure.js';
import { Filter, type FilterOptions, type QueryPlan, SQL_OPTIONS, TABLE_OPTIONS, type Table } from './filters.js';
import { type Description, describe, requireAwait, toQueryPlan } from './filters.js';
import { findMethod } from './methods.js';
import type { CallOptions, CheckOptions, Context, ReadOptions, ResumeOptions, SuspendOptions, WriteOptions } from './options.js';
import { CHECK_OPTIONS, COMMON_OPTIONS, READ_OPTIONS, WRITE_OPTIONS } from './options.js';
import { invalid, optionalText, refuseSpareArguments, requireArray, requireObject, requireOptions, requireText } from './options.js';
import { optionalFlag, toContext, toFlag, toHeader, toTimestamp } from './options.js';
import { Everyone, type ObjectName, Reference, type SubjectName, type Value, type WireObject, value } from './references.js';
import type { Matching, Precondition, Qualifiers, Relationship, Update } from './relationships.js';
import { Part, QUALIFIERS, remove, toRelationship, touch } from './relationships.js';
import { type Decision, type DeletedObject, List, type Resumed, type Suspended, type Written } from './results.js';
import { Session } from './session.js';
import { SETTINGS, type Settings, fromEnvironment } from './settings.js';
import { MAY_SHORTEN, type Method } from './transport.js';
import { type Change, type WatchOptions, watch } from './watch.js';

/** The values of a check's own `context` override those of the call's. */
export type Check = readonly [resource: ObjectName, permission: string, subject: SubjectName, context?: Context];
export type ConditionalWriteOptions = WriteOptions & { preconditions?: readonly Precondition[] };
type Answer = Pick<permissions.CheckPermissionResponse, 'permissionship' | 'partialCaveatInfo'>;

const PERMISSIONS = permissions.PermissionsService.method;
const ALLOWED = permissions.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
const FOUND = permissions.LookupPermissionship.HAS_PERMISSION;
const CHECKS_PER_CALL = 10_000;
const PAGE_SIZE = 1_000;

/**
 * A client of one store. Make one for the whole process: it connects when it is first used.
 * A write that can take access away resolves only when every node and edge enforces it, unless `wait` is false.
 */
export class Client {
  readonly #session: Session;

  constructor(settings: Settings);
  /** @internal */
  constructor(session: Session);
  constructor(settings: Settings | Session) {
    this.#session = settings instanceof Session ? settings : new Session(settings);
  }

  /** Takes the settings from `QUORATE_ENDPOINT`, `QUORATE_KEY` and the other variables of the `quorate` command. */
  static fromEnv(overrides: Partial<Settings> = {}): Client {
    requireOptions(overrides, SETTINGS, 'the settings');
    return new Client(fromEnvironment(overrides));
  }

  /** A client of another store. It shares this client's connections, so it is cheap. */
  withStore(store: string): Client {
    return new Client(this.#session.with({ store: toHeader('the store', store) }));
  }

  /** A client whose calls name this person in the audit log and the history. It shares this client's connections too. */
  withActor(actor: string): Client {
    return new Client(this.#session.with({ actor: requireText('the actor', actor) }));
  }

  /** Ends this client's watches. The original client also closes the connections, and ends the watches of all that share them. */
  close(): void {
    this.#session.close();
  }

  /** Throws `Denied` unless the subject has the permission. */
  async authorize(resource: ObjectName, permission: string, subject: SubjectName, options?: CheckOptions): Promise<void> {
    refuseSpareArguments(arguments, 4);
    this.#requireAllowed(await this.decide(resource, permission, subject, options), [resource, permission, subject]);
  }

  /** Whether the subject has the permission. Without `await`, the result is a promise, which is truthy. */
  async check(resource: ObjectName, permission: string, subject: SubjectName, options?: CheckOptions): Promise<boolean> {
    refuseSpareArguments(arguments, 4);
    return (await this.decide(resource, permission, subject, options)).allowed;
  }

  /** A check with its details. Test `allowed`: the result itself is truthy. */
  async decide(resource: ObjectName, permission: string, subject: SubjectName, options: CheckOptions = {}): Promise<Decision> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, CHECK_OPTIONS);
    const call = this.#session.query(options, 'check');
    const request = { ...this.#item([resource, permission, subject], options), consistency: call.consistency };
    const { response } = await this.#session.unary(PERMISSIONS.checkPermission, request, call);
    return toDecision(response, response.checkedAt?.token);
  }

  /** Like `decide`, with the reasons. It costs more, and its result may name other people's relationships. */
  async explain(
    resource: ObjectName,
    permission: string,
    subject: SubjectName,
    options: CheckOptions = {},
  ): Promise<Explanation> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, CHECK_OPTIONS);
    const call = this.#session.query(options);
    const metadata = call.metadata.clone();
    metadata.set('x-quorate-proof', 'typed');
    const request = { ...this.#item([resource, permission, subject], options), consistency: call.consistency, withTracing: true };
    const { response } = await this.#session.unary(PERMISSIONS.checkPermission, request, { ...call, metadata });
    return new Explanation(toDecision(response, response.checkedAt?.token), response.debugTrace, this.#session.names);
  }

  /** The answers to many checks, in their order. Throws if one of them fails. */
  async checkMany(checks: readonly Check[], options: CheckOptions = {}): Promise<boolean[]> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, CHECK_OPTIONS);
    const call = this.#session.query(options, 'check');
    const items = requireArray('the checks', checks).map((check) => {
      if (!Array.isArray(check) || check.length < 3 || check.length > 4) {
        throw invalid('each check', '[resource, permission, subject], optionally with a context', check);
      }
      const item = this.#item(check, options);
      if (check.length === 3) return item;
      return { ...item, context: { ...item.context, ...toContext('context', requireObject("a check's context", check[3])) } };
    });
    const answers: boolean[] = [];
    while (answers.length < items.length) {
      const request = { items: items.slice(answers.length, answers.length + CHECKS_PER_CALL), consistency: call.consistency };
      const { pairs } = (await this.#session.unary(PERMISSIONS.checkBulkPermissions, request, call)).response;
      if (pairs.length !== request.items.length) throw new QuorateError('the answer has another number of results than checks');
      for (const { response } of pairs) {
        if (response.case === 'error') {
          const { code, message, details } = response.value;
          throw new Failure(code, `check ${answers.length}: ${message}`, details).toError();
        }
        answers.push(response.value?.permissionship === ALLOWED);
      }
    }
    return answers;
  }

  /** Like `authorize`, right before you save a change of content. Returns the zookie to store with that content. */
  async authorizeChange(
    resource: ObjectName,
    permission: string,
    subject: SubjectName,
    options: Omit<CheckOptions, 'atLeast' | 'relationships'> = {},
  ): Promise<string> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, ['context', ...COMMON_OPTIONS]);
    const check: Check = [resource, permission, subject];
    const method = ConsistencyService.method.contentChangeCheck;
    const { response } = await this.#session.unary(method, this.#item(check, options), this.#session.read(options));
    return this.#requireAllowed(toDecision(response, response.zookie?.token), check).zookie;
  }

  /** The ids of the objects of `type` on which the subject has the permission. Conditional results are left out. */
  lookupResources(type: string, permission: string, subject: SubjectName, options?: CheckOptions): List<string> {
    refuseSpareArguments(arguments, 4);
    return new List(() => this.#lookupResources(type, permission, subject, options));
  }

  /** The ids of the subjects of `type` that have the permission, and an `Everyone` for a wildcard. */
  lookupSubjects(resource: ObjectName, permission: string, type: string, options?: CheckOptions): List<string | Everyone> {
    refuseSpareArguments(arguments, 4);
    return new List(() => this.#lookupSubjects(resource, permission, type, options));
  }

  /** The stored relationships that match. */
  relationships(pattern: Matching, options?: ReadOptions): List<Relationship> {
    refuseSpareArguments(arguments, 2);
    return new List(() => this.#relationships(pattern, options));
  }

  /** A condition for your database that selects the objects of `type` on which the subject has the permission. */
  filter(type: string, permission: string, subject: SubjectName, options: FilterOptions = {}): Promise<Filter> {
    const request = async (): Promise<Filter> => {
      refuseSpareArguments(arguments, 4);
      requireOptions(options, [...TABLE_OPTIONS, ...SQL_OPTIONS, ...CHECK_OPTIONS]);
      const table = describe(options, this.#session.names, false);
      return new Filter(await this.#filter(type, permission, subject, options, table), options);
    };
    return requireAwait(request());
  }

  /** The same as a tree, for `toPrisma`. */
  async queryPlan(
    type: string,
    permission: string,
    subject: SubjectName,
    options: Table & CheckOptions = {},
  ): Promise<QueryPlan> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, [...TABLE_OPTIONS, ...CHECK_OPTIONS]);
    const table = describe(options, this.#session.names, true);
    return toQueryPlan(await this.#filter(type, permission, subject, options, table), table);
  }

  /** Every change of relationships, once and in order. The watch starts with the first iteration, and resumes at any node. */
  watch(options: WatchOptions = {}): AsyncGenerator<Change, void, undefined> {
    refuseSpareArguments(arguments, 1);
    return watch(this.#session, this.#session.closing, options);
  }

  /** Writes one relationship, which may be a ban. */
  async grant(
    resource: ObjectName,
    relation: string,
    subject: SubjectName,
    options: Qualifiers & WriteOptions = {},
  ): Promise<Written> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, [...QUALIFIERS, ...WRITE_OPTIONS]);
    const { caveat, caveatContext, expiresAt, ...rest } = options;
    return this.write([touch(resource, relation, subject, { caveat, caveatContext, expiresAt })], rest);
  }

  /** Deletes one relationship, if it exists. The subject may still have access by others. */
  async revoke(resource: ObjectName, relation: string, subject: SubjectName, options: WriteOptions = {}): Promise<Written> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, WRITE_OPTIONS);
    return this.write([remove(resource, relation, subject)], options);
  }

  /** Makes `subjects` the only ones in a relation of a resource. For a caveat or an expiration, give a subject as `touch(…)`. */
  async setRelation(
    resource: ObjectName,
    relation: string,
    subjects: readonly (SubjectName | Update)[],
    options: ConditionalWriteOptions = {},
  ): Promise<Written> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, [...WRITE_OPTIONS, 'preconditions']);
    const session = this.#session;
    const named = { resource: session.names.object(resource), relation: requireText('the relation', relation) };
    const toSubject = (given: SubjectName | Update) => {
      const update = given instanceof Part ? given : touch(resource, relation, given);
      const { operation, relationship: it } = Part.toWire('update', update, session.names);
      const isOfResource = it?.resource?.objectType === named.resource.objectType && it.resource.objectId === named.resource.objectId;
      if (operation !== RelationshipUpdate_Operation.TOUCH || !isOfResource || it.relation !== relation) {
        throw invalid('a subject', 'a name, or a touch(…) of this resource and relation', given);
      }
      return { subject: it.subject, caveat: it.optionalCaveat, expiresAt: it.optionalExpiresAt };
    };
    const request = {
      ...named,
      subjects: requireArray('the subjects', subjects).map(toSubject),
      clear: subjects.length === 0,
      preconditions: this.#preconditions(options),
    };
    const { response, ...edges } = await session.unary(RelationService.method.setRelation, request, session.write(options));
    return { zookie: response.zookie, ...edges };
  }

  /** Replaces the value of an attribute; for a set, adds the value. */
  async setAttribute(object: ObjectName, name: string, given: Value | Reference, options: WriteOptions = {}): Promise<Written> {
    refuseSpareArguments(arguments, 4);
    requireOptions(options, WRITE_OPTIONS);
    return this.write([touch(object, name, given instanceof Reference ? given : value(given))], options);
  }

  /** Applies all updates or none. */
  async write(updates: readonly Update[], options: ConditionalWriteOptions = {}): Promise<Written> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, [...WRITE_OPTIONS, 'preconditions']);
    const session = this.#session;
    const request = {
      updates: requireArray('the updates', updates).map((it) => Part.toWire('update', it, session.names)),
      optionalPreconditions: this.#preconditions(options),
    };
    const { response, ...edges } = await session.unary(PERMISSIONS.writeRelationships, request, session.write(options));
    return { zookie: response.writtenAt?.token ?? '', ...edges };
  }

  /** Deletes all relationships that match. */
  async deleteRelationships(
    pattern: Matching,
    options: ConditionalWriteOptions = {},
  ): Promise<Written & { readonly deleted: number }> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, [...WRITE_OPTIONS, 'preconditions']);
    const session = this.#session;
    const request = {
      relationshipFilter: Part.toWire('pattern', pattern, session.names),
      optionalPreconditions: this.#preconditions(options),
    };
    const { response, ...edges } = await session.unary(PERMISSIONS.deleteRelationships, request, session.write(options));
    return { zookie: response.deletedAt?.token ?? '', ...edges, deleted: Number(response.relationshipsDeletedCount) };
  }

  /** Deletes every relationship of the object, as resource or subject. Bans go too. */
  async deleteObject(object: ObjectName, options: WriteOptions = {}): Promise<DeletedObject> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, WRITE_OPTIONS);
    const session = this.#session;
    const request = { object: session.names.object(object) };
    const { response, ...edges } = await session.unary(ObjectService.method.deleteObject, request, session.write(options));
    const { zookie, deleted, restrictionsUnknown } = response;
    const liftedRestrictions = Object.fromEntries(response.liftedRestrictions.map((it) => [it.relation, Number(it.count)]));
    return { zookie, ...edges, deleted: Number(deleted), liftedRestrictions, restrictionsUnknown };
  }

  /** Denies every check of a subject, or of several. */
  async suspend(subjects: ObjectName | readonly ObjectName[], options: SuspendOptions): Promise<Suspended> {
    refuseSpareArguments(arguments, 2);
    const reason = requireText('the option `reason`', options?.reason);
    requireOptions(options, [...WRITE_OPTIONS, 'until', 'allStores', 'origin']);
    const session = this.#session;
    const request = { ...this.#suspension(subjects, options), reason, until: toTimestamp('until', options.until) };
    const { response, ...edges } = await session.unary(SuspensionService.method.suspend, request, session.write(options));
    const spell = (objects: WireObject[]): string[] => objects.map((it) => String(session.names.reference(it)));
    const { zookie, unknownSubjects, longerSuspended, unknownTypes } = response;
    // `['ann', 'bob']` is the one subject `ann:bob`, so Ann and Bob still have access.
    if (isPair(subjects) && unknownTypes.length > 0) {
      const message = `${spell(request.subjects)} was suspended, but the schema has no such type; write 'type:id'`;
      throw new InvalidRequest(message, { effect: 'partial', zookie });
    }
    return { zookie, ...edges, unknownSubjects: spell(unknownSubjects), longerSuspended: spell(longerSuspended) };
  }

  /** Ends suspensions. */
  async resume(subjects: ObjectName | readonly ObjectName[], options: ResumeOptions = {}): Promise<Resumed> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, [...WRITE_OPTIONS, 'allStores', 'origin']);
    // This takes no access away.
    const call = this.#session.write({ ...options, wait: optionalFlag('wait', options.wait) ?? this.#session.wait ?? false });
    const { response, ...edges } = await this.#session.unary(
      SuspensionService.method.resume,
      this.#suspension(subjects, options),
      call,
    );
    return { zookie: response.zookie, ...edges, ended: response.ended, remaining: response.remaining.length };
  }

  /** Replaces the store's schema. */
  async writeSchema(schema: string, options: WriteOptions = {}): Promise<Written> {
    refuseSpareArguments(arguments, 2);
    requireOptions(options, WRITE_OPTIONS);
    const request = { schema: requireText('the schema', schema) };
    const call = this.#session.write(options);
    const { response, ...edges } = await this.#session.unary(SchemaService.method.writeSchema, request, call);
    return { zookie: response.writtenAt?.token ?? '', ...edges };
  }

  /** Creates a store with a schema, and returns its client. If only the schema fails, the effect is `partial`. */
  async createStore(
    name: string,
    schema: string,
    options: Omit<WriteOptions, 'wait' | 'idempotencyKey'> = {},
  ): Promise<Client> {
    refuseSpareArguments(arguments, 3);
    requireOptions(options, ['reason', ...COMMON_OPTIONS]);
    requireText('the schema', schema);
    // The id tells this call's store from another one of the same name, if an answer is lost.
    const id = newUlid();
    const store = this.withStore(id);
    // A new store has no access to take away.
    const call = this.#session.write({ ...options, wait: false });
    call.metadata.set('quorate-new-id', id);
    const end = performance.now() + call.timeoutMs;
    const leftMs = (): number => Math.max(end - performance.now(), 1);
    try {
      await this.#session.unary(StoreService.method.createStore, { name: requireText('the name', name) }, call);
    } catch (error) {
      if (!(error instanceof AlreadyExists && error.effect === 'unknown')) throw error;
      const read = { metadata: { 'quorate-consistency': 'full' }, timeoutMs: leftMs(), signal: call.signal };
      await store.call('GetStore', {}, read).catch(() => {
        throw call.signal?.aborted ? AbortError.of(call.signal, { effect: 'unknown' }) : error;
      });
    }
    await store.writeSchema(schema, { ...options, wait: false, timeoutMs: leftMs() }).catch((error: QuorateError) => {
      const message = `the store ${name} was created, but writing its schema failed: ${error.message}`;
      throw new (error.constructor as typeof QuorateError)(message, { ...error, cause: error.cause, effect: 'partial' });
    });
    return store;
  }

  /** Any other method of `authzed.api.v1` or `quorate.v1`, with messages as JSON. A stream of responses becomes an array. */
  async call<Result = JsonObject>(name: string, request: JsonObject = {}, options: CallOptions = {}): Promise<Result> {
    refuseSpareArguments(arguments, 3);
    requireOptions(options, ['metadata', 'wait', ...COMMON_OPTIONS]);
    const session = this.#session;
    const { method, kind, takesKey, canRevoke } = findMethod(name);
    const metadata = session.metadata(requireObject('metadata', options.metadata ?? {}));
    const hasRandomKey = takesKey && metadata.get(IDEMPOTENCY_KEY).length === 0;
    if (hasRandomKey) metadata.set(IDEMPOTENCY_KEY, randomUUID());
    // A key alone would change what the caller's request means.
    if (hasRandomKey && method.name === 'Suspend') metadata.set(MAY_SHORTEN, 'true');
    const call = { kind, ...session.awaiting(metadata, options, canRevoke) };
    const message: Record<string, unknown> = parse(method.input, requireObject('the request', request));
    // A point in time replaces the consistency.
    if (method.input.field.consistency?.message?.name === 'Consistency' && metadata.get('quorate-at').length === 0) {
      message.consistency ??= create(permissions.ConsistencySchema, session.consistency);
    }
    const { messages } = await session.transport.send(method, message, call);
    const responses = messages.map((response) => toJson(method.output, response));
    return (method.methodKind === 'unary' ? responses[0] : responses) as Result;
  }

  #item([resource, permission, subject]: Check, options: CheckOptions) {
    const { names } = this.#session;
    return {
      resource: names.object(resource),
      permission: requireText('the permission', permission),
      subject: names.subject(subject),
      context: toContext('context', options.context),
    };
  }

  #preconditions({ preconditions = [] }: ConditionalWriteOptions) {
    return requireArray('preconditions', preconditions).map((it) => Part.toWire('precondition', it, this.#session.names));
  }

  #requireAllowed(decision: Decision, check: Check): Decision {
    if (decision.allowed) return decision;
    const { missingContext, zookie } = decision;
    const { names } = this.#session;
    const { resource, permission, subject } = this.#item(check, {});
    const lack = missingContext.length > 0 ? `; the context lacks ${missingContext.join(', ')}` : '';
    const who = names.reference(subject.object, subject.optionalRelation);
    throw new Denied(`${who} does not have ${permission} on ${names.reference(resource)}${lack}`, { missingContext, zookie });
  }

  #resourceQuery(type: string, permission: string, subject: SubjectName, options: CheckOptions) {
    return {
      resourceObjectType: requireText('the type', type),
      permission: requireText('the permission', permission),
      subject: this.#session.names.subject(subject),
      context: toContext('context', options.context),
    };
  }

  async #filter(
    type: string,
    permission: string,
    subject: SubjectName,
    options: CheckOptions,
    table: Description,
  ): Promise<FilterResourcesResponse> {
    const call = this.#session.query(options);
    const query = this.#resourceQuery(type, permission, subject, options);
    const request = { ...table, ...query, consistency: call.consistency };
    return (await this.#session.unary(FilterService.method.filterResources, request, call)).response;
  }

  async *#lookupResources(type: string, permission: string, subject: SubjectName, options: CheckOptions = {}) {
    requireOptions(options, CHECK_OPTIONS);
    const call = this.#session.query(options);
    const query = this.#resourceQuery(type, permission, subject, options);
    const request = { ...query, consistency: call.consistency, optionalLimit: PAGE_SIZE };
    for await (const found of this.#pages(PERMISSIONS.lookupResources, request, call)) {
      const id = this.#session.names.id(found.resourceObjectId);
      if (found.permissionship === FOUND && id !== undefined) yield id;
    }
  }

  async *#lookupSubjects(resource: ObjectName, permission: string, type: string, options: CheckOptions = {}) {
    requireOptions(options, CHECK_OPTIONS);
    const { names } = this.#session;
    const call = this.#session.query(options);
    const request = {
      optionalConcreteLimit: PAGE_SIZE,
      resource: names.object(resource),
      permission: requireText('the permission', permission),
      subjectObjectType: requireText('the type', type),
      context: toContext('context', options.context),
      consistency: call.consistency,
    };
    const ids = (subjects: permissions.ResolvedSubject[]): string[] =>
      subjects.flatMap((it) => names.id(it.subjectObjectId) ?? []);
    for await (const { subject, excludedSubjects } of this.#pages(PERMISSIONS.lookupSubjects, request, call)) {
      if (subject?.permissionship !== FOUND) continue;
      // An exclusion that is conditional counts too.
      yield* subject.subjectObjectId === '*' ? [new Everyone(ids(excludedSubjects))] : ids([subject]);
    }
  }

  async *#relationships(pattern: Matching, options: ReadOptions = {}) {
    requireOptions(options, READ_OPTIONS);
    const { names } = this.#session;
    const call = this.#session.read(options);
    const relationshipFilter = Part.toWire('pattern', pattern, names);
    const request = { relationshipFilter, consistency: call.consistency, optionalLimit: PAGE_SIZE };
    for await (const found of this.#pages(PERMISSIONS.readRelationships, request, call)) {
      yield toRelationship(found.relationship, names);
    }
  }

  /**
   * Reads each page whole, so that a list that nobody reads holds no stream, and any node can serve the next page.
   * The node of the previous page is asked first: another node must repeat the work for the earlier pages.
   */
  async *#pages<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    call: Call,
  ): AsyncGenerator<MessageShape<Output>, void, undefined> {
    let optionalCursor: Cursor | undefined;
    let preferred: Call['preferred'];
    for (;;) {
      const page = { ...request, optionalCursor };
      const { messages, endpoint } = await this.#session.transport.send(method, page, { ...call, preferred });
      preferred = endpoint;
      for (const message of messages) {
        if (call.signal?.aborted) throw AbortError.of(call.signal);
        yield message;
      }
      if (messages.length < PAGE_SIZE) return;
      optionalCursor = (messages.at(-1) as { afterResultCursor?: Cursor }).afterResultCursor;
      if (!optionalCursor) throw new QuorateError('the list broke off: a full page has no cursor');
    }
  }

  #suspension(subjects: ObjectName | readonly ObjectName[], options: ResumeOptions) {
    const isList = Array.isArray(subjects) && !isPair(subjects);
    return {
      subjects: ((isList ? subjects : [subjects]) as ObjectName[]).map((it) => this.#session.names.object(it)),
      allStores: toFlag('allStores', options.allStores),
      origin: optionalText('origin', options.origin),
    };
  }
}

/** Unlike a list of objects, a pair begins with a type, which has no colon. */
function isPair(given: unknown): boolean {
  return Array.isArray(given) && typeof given[0] === 'string' && !given[0].includes(':');
}

function toDecision({ permissionship, partialCaveatInfo }: Answer, zookie = ''): Decision {
  return { allowed: permissionship === ALLOWED, missingContext: partialCaveatInfo?.missingRequiredContext ?? [], zookie };
}

/** Unlike `create`, `fromJson` refuses a misspelled field. */
function parse(schema: DescMessage, request: JsonObject): MessageShape<DescMessage> {
  try {
    return fromJson(schema, request);
  } catch (error) {
    throw new InvalidRequest((error as Error).message);
  }
}

function newUlid(): string {
  const number = (BigInt(Date.now()) << 80n) | BigInt(`0x${randomBytes(10).toString('hex')}`);
  const digits = [...number.toString(32).padStart(26, '0')];
  return digits.map((digit) => '0123456789ABCDEFGHJKMNPQRSTVWXYZ'[parseInt(digit, 32)]).join('');
}
