// Turns a client's settings and a call's options into the metadata, the consistency and the deadline of a request.

import { randomUUID } from 'node:crypto';
import type { DescMessage, MessageInitShape, MessageShape } from '@bufbuild/protobuf';
import { Metadata } from '@grpc/grpc-js';
import type { ConsistencySchema } from '../generated/authzed/api/v1/permission_service_pb.js';
import { Host } from './endpoint.js';
import { InvalidRequest } from './errors.js';
import { AWAIT, type Call, IDEMPOTENCY_KEY } from './failover.js';
import { type CheckOptions, type ReadOptions, type WaitOptions, type WriteOptions, type Zookie } from './options.js';
import { invalid, optionalFlag, requireOptions, requireText, toFlag, toHeader, toSignal, toTimeoutMs } from './options.js';
import { Names } from './references.js';
import { type Update, toContextual } from './relationships.js';
import { SETTINGS, type Settings } from './settings.js';
import { type Method, Transport } from './transport.js';

type WireConsistency = MessageInitShape<typeof ConsistencySchema>;

const FULL: WireConsistency = { requirement: { case: 'fullyConsistent', value: true } };
const FAST: WireConsistency = { requirement: { case: 'minimizeLatency', value: true } };
/** As many as the metadata `quorate-zookie` takes. */
const MAX_ZOOKIES = 1_000;
/** A node that is cut off delays a revocation by 10.5 seconds, and may delay its second attempt too. */
const WAIT_MS = 60_000;

export interface Read extends Call {
  consistency: WireConsistency;
}

export class Session {
  readonly names: Names;
  readonly timeoutMs: number;
  readonly waitTimeoutMs: number;
  readonly wait: boolean | undefined;
  readonly consistency: WireConsistency;
  readonly transport: Transport;
  readonly #ownsTransport: boolean;
  #closing: AbortController | undefined;
  readonly #settings: Settings;
  /** Never changed: calls that need more make a copy. */
  readonly #metadata = new Metadata();

  constructor(settings: Settings, transport?: Transport) {
    requireOptions(settings, SETTINGS, 'the settings');
    const { key, store, actor, consistency = 'full' } = settings;
    if (consistency !== 'full' && consistency !== 'fast') throw invalid('consistency', "'full' or 'fast'", consistency);
    this.consistency = consistency === 'full' ? FULL : FAST;
    this.names = new Names(toFlag('escapeIds', settings.escapeIds));
    this.timeoutMs = toTimeoutMs('timeoutMs', settings.timeoutMs, 10_000);
    this.waitTimeoutMs = toTimeoutMs('waitTimeoutMs', settings.waitTimeoutMs, Math.max(WAIT_MS, this.timeoutMs));
    this.wait = optionalFlag('wait', settings.wait);
    // A key from a file ends with a line break.
    if (key !== undefined) this.#metadata.set('authorization', `Bearer ${toHeader('key', key?.trimEnd?.())}`);
    // A tenant whose name is missing must not reach the default store.
    if ('store' in settings) this.#metadata.set('quorate-store', toHeader('store', store));
    else if (settings.edges?.length) {
      throw new InvalidRequest(
        "with `edges`, set `store`, such as 'default': otherwise an edge answers from whichever store it has",
      );
    }
    // grpc-js sends only ASCII.
    if (actor !== undefined) this.#metadata.set('quorate-actor', requireText('actor', actor).replace(/[^ -~]+/g, encodeURI));
    this.#settings = { ...settings };
    this.#ownsTransport = !transport;
    this.transport =
      transport ??
      new Transport(
        Host.parseList('endpoints', settings.endpoints, settings),
        Host.parseList('edges', settings.edges ?? [], settings),
        settings.onRetry,
      );
  }

  /** A session that shares this one's connections. */
  with(settings: Pick<Settings, 'store' | 'actor'>): Session {
    return new Session({ ...this.#settings, ...settings }, this.transport);
  }

  /** Is aborted by the next `close` of this session. */
  get closing(): AbortSignal {
    return (this.#closing ??= new AbortController()).signal;
  }

  close(): void {
    this.#closing?.abort();
    this.#closing = undefined;
    if (this.#ownsTransport) this.transport.close();
    // After `Client.fromEnv().withStore(…)`, nobody has the original client to close it.
    else this.transport.disconnectWhenIdle();
  }

  /** A check, a lookup or a filter. One with contextual relationships goes to the nodes, since edges refuse those. */
  query(options: CheckOptions, kind: 'check' | 'read' = 'read'): Read {
    // `undefined` is refused, since a list that a cache lacks may have had a ban.
    const relationships = ('relationships' in options ? options.relationships : []) as readonly Update[];
    const [read, contextual] = [this.read(options, kind), toContextual(relationships, this.names)];
    if (contextual.length === 0) return read;
    const metadata = read.metadata.clone();
    // By the count, a node notices a list that has lost a part on its way.
    metadata.set('x-quorate-relationship-count', String(contextual.length));
    for (const it of contextual) metadata.add('quorate-relationship-bin', it);
    return { ...read, kind: 'read', metadata };
  }

  read(options: ReadOptions, kind: 'check' | 'read' = 'read'): Read {
    const timeoutMs = toTimeoutMs('timeoutMs', options.timeoutMs, this.timeoutMs);
    const read = { kind, timeoutMs, signal: toSignal(options.signal), metadata: this.#metadata, consistency: this.consistency };
    if (options.atLeast === undefined) return read;
    const given = new Set([options.atLeast].flat().map((zookie) => toZookie('atLeast', zookie)));
    const zookies = [...given].filter((zookie) => zookie !== undefined);
    const [first] = zookies;
    if (first === undefined) return read;
    if (zookies.length > MAX_ZOOKIES) return { ...read, consistency: FULL };
    // If one row of a list has no zookie, that row needs the client's consistency.
    if (!given.has(undefined)) read.consistency = { requirement: { case: 'atLeastAsFresh', value: { token: first } } };
    if (given.size > 1) read.metadata = this.metadata({ 'quorate-zookie': toHeader('atLeast', zookies.join(',')) });
    return read;
  }

  write(options: WriteOptions): Call {
    const { idempotencyKey = randomUUID(), reason } = options;
    const metadata = this.#metadata.clone();
    metadata.set(IDEMPOTENCY_KEY, toHeader('idempotencyKey', idempotencyKey));
    if (reason !== undefined) metadata.set('quorate-reason', encodeURIComponent(requireText('reason', reason)));
    return { kind: 'keyed write', ...this.awaiting(metadata, options, true) };
  }

  /** Adds to `metadata` what the call waits for, unless it says so already, and chooses the deadline. */
  awaiting(metadata: Metadata, options: WaitOptions, canRevoke: boolean): Omit<Call, 'kind'> {
    const wait = optionalFlag('wait', options.wait) ?? (canRevoke && this.wait);
    const timeoutMs = toTimeoutMs('timeoutMs', options.timeoutMs, this.timeoutMs);
    const call = { metadata, timeoutMs, signal: toSignal(options.signal) };
    const waiting = { ...call, timeoutMs: toTimeoutMs('timeoutMs', options.timeoutMs, this.waitTimeoutMs) };
    if (metadata.get(AWAIT).length > 0) return waiting;
    if (wait === false) return call;
    metadata.set(AWAIT, 'required');
    if (wait) return waiting;
    // Only a node knows whether a write restricts anything, as a ban does.
    metadata.set('x-quorate-await-if', 'revoking');
    return { ...waiting, usualTimeoutMs: timeoutMs };
  }

  /** The client's metadata, with more. */
  metadata(more: Readonly<Record<string, string>> = {}): Metadata {
    const metadata = this.#metadata.clone();
    for (const [name, value] of Object.entries(more)) {
      try {
        metadata.set(name, name.endsWith('-bin') ? Buffer.from(value, 'base64') : value);
      } catch {
        throw new InvalidRequest(`the metadata ${JSON.stringify(name)} needs a valid name, and a value of printable ASCII`);
      }
    }
    return metadata;
  }

  /** Makes a call that has one response. */
  async unary<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    call: Call,
  ): Promise<{ response: MessageShape<Output>; unawaitedEdges: string[] }> {
    const { messages, headers } = await this.transport.send(method, request, call);
    // The value is a count and names: `2: gateway-1,gateway-7`.
    const [points = ''] = headers?.get('quorate-unawaited-points') ?? [];
    const unawaitedEdges = points
      ? points
          .toString()
          .replace(/^\d+: /, '')
          .split(',')
      : [];
    // grpc-js fails a unary call that has no response.
    return { response: messages[0] as MessageShape<Output>, unawaitedEdges };
  }
}

export function toZookie(what: string, given: Zookie): string | undefined {
  if (given === undefined || given === null || given === '') return undefined;
  const zookie: unknown = typeof given === 'string' ? given : given.zookie;
  if (typeof zookie !== 'string' || !zookie) throw invalid(what, 'a zookie, or a result that has one', given);
  return zookie;
}
