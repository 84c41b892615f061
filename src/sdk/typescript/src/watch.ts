// A watch that resumes at any node. Each watch has a connection of its own, so a slow reader holds up no other call.

import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { fromBinary } from '@bufbuild/protobuf';
import { type Client, type ClientReadableStream, type Metadata, type ServiceError, status as Code } from '@grpc/grpc-js';
import { RelationshipUpdate_Operation as Operation } from '../generated/authzed/api/v1/core_pb.js';
import { WatchKind, type WatchResponse, WatchService } from '../generated/authzed/api/v1/watch_service_pb.js';
import type { Endpoint } from './endpoint.js';
import { Failure } from './failure.js';
import type { Zookie } from './options.js';
import type { Names } from './references.js';
import { type Relationship, toRelationship } from './relationships.js';
import { type Transport, encode, pathOf } from './transport.js';

export interface WatchOptions {
  /** Starts after this state. The default is the state at the first iteration. */
  after?: Zookie;
  /** Starts with all existing relationships, as touches. */
  existing?: boolean | undefined;
  /** Only relationships with these resource types. */
  types?: readonly string[] | undefined;
  /** How long to look for a node before throwing `Unavailable`. The default is the client's `waitTimeoutMs`. */
  timeoutMs?: number | undefined;
  /** Ends the iteration, without an error. */
  signal?: AbortSignal | undefined;
}

/** One transaction, a part of the existing relationships, or a checkpoint without updates. */
export interface Change {
  readonly updates: readonly { readonly operation: 'touch' | 'delete'; readonly relationship: Relationship }[];
  /** Save it with the updates, and resume with it as `after`. Undefined until all existing relationships were sent. */
  readonly zookie: string | undefined;
}

/** @internal */
export interface Watch {
  /** Undefined to start with the existing relationships. */
  after: string | undefined;
  types: string[];
  metadata: Metadata;
  timeoutMs: number;
  signal: AbortSignal | undefined;
}

const HISTORY_HASH = 'x-quorate-watch-history-hash';
const RESUME_PAUSE_MS = 100;
const WATCH = WatchService.method.watch;

/** @internal */
export async function* watch(transport: Transport, names: Names, given: Watch): AsyncGenerator<Change, void, undefined> {
  const { types, metadata, timeoutMs } = given;
  const signals = [transport.closing, ...(given.signal ? [given.signal] : [])];
  const isStopped = (): boolean => signals.some((signal) => signal.aborted);
  let { after } = given;
  // With the hash, a node refuses to resume if the cluster was rolled back meanwhile.
  let historyHash = '';
  let isInSnapshot = false;
  let stream: Stream | undefined;
  const stop = (): void => stream?.close();

  async function open(endpoint: Endpoint, attemptMs: number): Promise<Stream | undefined> {
    if (isStopped()) return undefined;
    const headers = metadata.clone();
    headers.set(HISTORY_HASH, historyHash);
    if (after === undefined) headers.set('quorate-watch-snapshot', 'true');
    const request = encode(WATCH.input, {
      optionalObjectTypes: types,
      optionalStartCursor: after === undefined ? undefined : { token: after },
      optionalUpdateKinds: [WatchKind.INCLUDE_RELATIONSHIP_UPDATES, WatchKind.INCLUDE_CHECKPOINTS],
    });
    stream = new Stream(endpoint, request, headers);
    return stream.accepted(attemptMs).catch((failure: unknown) => (isStopped() ? undefined : Promise.reject(failure)));
  }

  for (const signal of signals) signal.addEventListener('abort', stop);
  try {
    while (!isStopped()) {
      const opened = await transport.retry({ kind: 'read', metadata, timeoutMs }, open);
      if (!opened) return;
      for await (const response of opened.responses()) {
        if (isStopped()) return;
        const zookie = response.changesThrough?.token;
        isInSnapshot = zookie === undefined;
        after = zookie ?? after;
        historyHash = String(response.fullRevisionMetadata[2]?.history_hash ?? historyHash);
        const updates = response.updates.map(({ operation, relationship }) => ({
          operation: operation === Operation.DELETE ? ('delete' as const) : ('touch' as const),
          relationship: toRelationship(relationship, names),
        }));
        yield { updates, zookie };
      }
      if (isStopped()) return;
      const { failure } = opened;
      if (isInSnapshot) {
        const message = `the existing relationships broke off (${failure.message}): discard them, and start again`;
        throw new Failure(Code.UNAVAILABLE, message).toError();
      }
      if (!failure.isTransient && !(failure.isFault && failure.reason === undefined)) throw failure.toError();
      await sleep(RESUME_PAUSE_MS);
    }
  } catch (error) {
    if (!isStopped()) throw error;
  } finally {
    for (const signal of signals) signal.removeEventListener('abort', stop);
    stop();
  }
}

/** One call of Watch, with its channel. */
class Stream {
  /** Why the stream ended. */
  failure = new Failure(Code.UNAVAILABLE, 'the watch ended');
  readonly #channel: Client;
  readonly #call: ClientReadableStream<WatchResponse>;

  constructor(endpoint: Endpoint, request: Buffer, metadata: Metadata) {
    const decode = (bytes: Buffer): WatchResponse => fromBinary(WATCH.output, bytes);
    this.#channel = endpoint.openChannel();
    this.#call = this.#channel.makeServerStreamRequest(pathOf(WATCH), (bytes: Buffer) => bytes, decode, request, metadata);
    this.#call.on('error', (error: ServiceError) => (this.failure = Failure.of(error)));
  }

  /** Waits for the headers of the response. A deadline would end the whole watch. */
  async accepted(timeoutMs: number): Promise<this> {
    const signal = AbortSignal.timeout(Math.max(Math.ceil(timeoutMs), 0));
    try {
      await once(this.#call, 'metadata', { signal });
      return this;
    } catch {
      this.close();
      throw signal.aborted ? new Failure(Code.DEADLINE_EXCEEDED, 'the watch did not start in time') : this.failure;
    }
  }

  async *responses(): AsyncGenerator<WatchResponse, void, undefined> {
    try {
      yield* this.#call;
    } catch {
      // The listener has kept the error in `failure`.
    } finally {
      this.close();
    }
  }

  close(): void {
    this.#call.cancel();
    this.#channel.close();
  }
}
