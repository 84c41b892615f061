// Makes a call on the endpoints of a cluster, with failover and retries.
//
// Invariants: a call has one deadline and one idempotency key. A write without a key is sent again only if it certainly had
// no effect. A stream is read to its end here, so the application's pace never holds up the connection that calls share.

import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type DescMessage, type DescMethod, type MessageInitShape, type MessageShape } from '@bufbuild/protobuf';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { status as Code, type Metadata, type ServiceError } from '@grpc/grpc-js';
import type { Endpoint } from './endpoint.js';
import { type Effect, InvalidRequest } from './errors.js';
import { Failure } from './failure.js';

export const IDEMPOTENCY_KEY = 'quorate-idempotency-key';
export const AWAIT = 'quorate-await';

const HEALTH_CHECK = '/grpc.health.v1.Health/Check';
/** The first attempt has this share of the deadline, so that a frozen node leaves time for the others. */
const ATTEMPT_SHARE = 1 / 5;
const MIN_ATTEMPT_MS = 1_000;
/** A write waits 10.5 seconds for a node that does not respond. */
const MIN_WAITING_ATTEMPT_MS = 15_000;
const FIRST_PAUSE_MS = 50;
const MAX_PAUSE_MS = 1_000;
/** What grpc-js puts around the cause of a failed connection. */
const GRPC_BOILERPLATE = /^.*Last error: (Error: )?|\s*\. Resolution note: $/g;

export type Method<Input extends DescMessage, Output extends DescMessage> = DescMethod & { input: Input; output: Output };

export interface Call {
  /** A `check` is a read that edges serve. A `keyed write` may be repeated; a `write` may not. */
  kind: 'check' | 'read' | 'keyed write' | 'write';
  metadata: Metadata;
  timeoutMs: number;
}

export interface Response<Message> {
  /** One, unless the method returns a stream. */
  messages: Message[];
  headers: Metadata | undefined;
}

const unchanged = (bytes: Buffer): Buffer => bytes;

export function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

export function encode<Input extends DescMessage>(schema: Input, request: MessageInitShape<Input>): Buffer {
  try {
    const bytes = toBinary(schema, create(schema, request));
    return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  } catch (error) {
    throw new InvalidRequest((error as Error).message);
  }
}

export class Transport {
  readonly #nodes: readonly Endpoint[];
  readonly #edges: readonly Endpoint[];
  readonly #closing = new AbortController();
  #turn = Math.floor(Math.random() * 1_000);

  constructor(nodes: readonly Endpoint[], edges: readonly Endpoint[]) {
    if (nodes.length === 0) throw new InvalidRequest('`endpoints` names no node');
    this.#nodes = nodes;
    this.#edges = edges;
    // Each watch listens.
    setMaxListeners(0, this.closing);
  }

  /** Is aborted when the client is closed. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  close(): void {
    this.#closing.abort();
    for (const endpoint of [...this.#nodes, ...this.#edges]) endpoint.close();
  }

  send<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    call: Call,
  ): Promise<Response<MessageShape<Output>>> {
    const bytes = encode(method.input, request);
    return this.retry(call, (endpoint, timeoutMs) => attempt(endpoint, method, bytes, call.metadata, timeoutMs));
  }

  /** Runs `tryAt` until it succeeds, or the call is over. `tryAt` rejects with a `Failure`. */
  async retry<T>(call: Call, tryAt: (endpoint: Endpoint, timeoutMs: number) => Promise<T>): Promise<T> {
    if (this.closing.aborted) throw new InvalidRequest('the client is closed');
    const end = performance.now() + call.timeoutMs;
    const leastMs = call.kind === 'keyed write' && call.metadata.get(AWAIT).length ? MIN_WAITING_ATTEMPT_MS : MIN_ATTEMPT_MS;
    let attemptMs = Math.max(call.timeoutMs * ATTEMPT_SHARE, leastMs);
    let pauseMs = FIRST_PAUSE_MS;
    const history = new History(call);
    const turn = this.#turn++;
    const tried: Endpoint[] = [];
    // Endpoints that get no further attempt.
    const excluded: Endpoint[] = [];
    while (!this.closing.aborted) {
      const endpoint = this.#choose(call, tried, turn);
      const leftMs = end - performance.now();
      if (history.hasFailed && (leftMs <= 0 || this.#nodes.every((node) => excluded.includes(node)))) break;
      if (!endpoint) {
        await sleep(Math.min(Math.max(pauseMs * (0.5 + Math.random() / 2), history.retryAfterMs), leftMs));
        pauseMs = Math.min(2 * pauseMs, MAX_PAUSE_MS);
        tried.splice(0, Infinity, ...excluded);
        continue;
      }
      tried.push(endpoint);
      let isSent = call.kind !== 'write';
      try {
        if (!isSent) await probe(endpoint, call.metadata, Math.min(attemptMs, leftMs));
        if (this.closing.aborted) break;
        isSent = true;
        const result = await tryAt(endpoint, call.kind === 'write' ? end - performance.now() : Math.min(attemptMs, leftMs));
        endpoint.failedAt = undefined;
        return result;
      } catch (failure) {
        if (!(failure instanceof Failure)) throw failure;
        history.add(endpoint, failure, isSent);
        if (failure.code === Code.UNIMPLEMENTED && this.#edges.includes(endpoint)) {
          excluded.push(endpoint);
          continue;
        }
        if (!failure.isTransient && !failure.isFault) break;
        if (failure.reason !== 'NOT_ENFORCED') endpoint.noteFailure();
        if (call.kind === 'write' && history.effect !== 'none') break;
        if (failure.isFault && failure.reason !== undefined) excluded.push(endpoint);
        if (failure.code === Code.DEADLINE_EXCEEDED) attemptMs *= 2;
      }
    }
    throw history.toError();
  }

  /** An edge or else a node that has not failed lately; or else the endpoint whose failure is the oldest. */
  #choose(call: Call, tried: readonly Endpoint[], turn: number): Endpoint | undefined {
    const groups = call.kind === 'check' ? [this.#edges, this.#nodes] : [this.#nodes];
    for (const group of groups) {
      const healthy = group.filter((it) => !tried.includes(it) && !it.isAvoided());
      if (healthy.length > 0) return healthy[turn % healthy.length];
    }
    const untried = groups.flat().filter((it) => !tried.includes(it));
    return untried.sort((one, other) => (one.failedAt ?? 0) - (other.failedAt ?? 0))[0];
  }
}

/** The failed attempts of one call. */
class History {
  effect: Effect = 'none';
  retryAfterMs = 0;
  /** The failure that tells the most. */
  #failure: Failure | undefined;
  readonly #unanswered: [Endpoint, Failure][] = [];

  constructor(private readonly call: Call) {}

  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  add(endpoint: Endpoint, failure: Failure, isSent: boolean): void {
    this.retryAfterMs = failure.retryAfterMs;
    // Once the write is stored, nothing that follows changes that. A refusal says nothing about an earlier attempt.
    if (this.effect === 'stored' && failure.effect !== 'stored') return;
    if (isSent && this.call.kind.endsWith('write') && failure.effect !== 'none') this.effect = failure.effect;
    const isUnanswered = failure.reason === undefined && failure.isTransient;
    const hasAnswer = this.#failure?.reason !== undefined && this.#failure.code !== Code.UNIMPLEMENTED;
    if (!isUnanswered || !hasAnswer) this.#failure = failure;
    // The first failure has the cause, such as a certificate; the last attempt often just runs out of time.
    if (isUnanswered && !this.#unanswered.some(([known]) => known === endpoint)) this.#unanswered.push([endpoint, failure]);
  }

  toError(): Error {
    let failure = this.#failure ?? new Failure(Code.CANCELLED, 'the client was closed');
    if (failure.reason === undefined && failure.isTransient && this.#unanswered.length > 0) {
      const causes = this.#unanswered.map(([{ address, usesTls }, { message }]) => {
        return `${address} ${usesTls ? 'with' : 'without'} TLS: ${message.replace(GRPC_BOILERPLATE, '')}`;
      });
      failure = new Failure(failure.code, `no node answered; ${causes.join('; ')}`);
    }
    return failure.toError(this.effect, this.call.metadata.get(IDEMPOTENCY_KEY)[0]?.toString());
  }
}

/** Resolves if the endpoint answers at all. Nothing that cannot be repeated is sent to a frozen node. */
function probe(endpoint: Endpoint, metadata: Metadata, timeoutMs: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const options = { deadline: Date.now() + timeoutMs };
    endpoint.channel.makeUnaryRequest(HEALTH_CHECK, unchanged, unchanged, Buffer.alloc(0), metadata, options, (error) => {
      const failure = error && Failure.of(error);
      if (failure?.isTransient) reject(failure);
      else resolve();
    });
  });
}

function attempt<Output extends DescMessage>(
  endpoint: Endpoint,
  method: Method<DescMessage, Output>,
  request: Buffer,
  metadata: Metadata,
  timeoutMs: number,
): Promise<Response<MessageShape<Output>>> {
  return new Promise((resolve, reject) => {
    const response: Response<MessageShape<Output>> = { messages: [], headers: undefined };
    const decode = (bytes: Buffer): MessageShape<Output> => fromBinary<Output>(method.output, bytes);
    const options = { deadline: Date.now() + timeoutMs };
    if (method.methodKind === 'unary') {
      endpoint.channel
        .makeUnaryRequest(pathOf(method), unchanged, decode, request, metadata, options, (error, message) => {
          if (error) return reject(Failure.of(error));
          if (message) response.messages.push(message);
          resolve(response);
        })
        .on('metadata', (headers: Metadata) => (response.headers = headers));
    } else {
      endpoint.channel
        .makeServerStreamRequest(pathOf(method), unchanged, decode, request, metadata, options)
        .on('data', (message: MessageShape<Output>) => response.messages.push(message))
        .on('error', (error: ServiceError) => reject(Failure.of(error)))
        .on('end', () => resolve(response));
    }
  });
}
