// A watch that resumes at any node. Each watch has a connection of its own, so a slow reader holds up no other call.

import { setTimeout as sleep } from 'node:timers/promises';
import { fromBinary } from '@bufbuild/protobuf';
import { type ClientReadableStream, type Metadata, type ServiceError, status as Code } from '@grpc/grpc-js';
import { RelationshipUpdate_Operation as Operation } from '../generated/authzed/api/v1/core_pb.js';
import { WatchKind, type WatchResponse, WatchService } from '../generated/authzed/api/v1/watch_service_pb.js';
import { ConsistencyService } from '../generated/quorate/v1/consistency_pb.js';
import type { Connection } from './connection.js';
import type { Endpoint } from './endpoint.js';
import { InvalidRequest } from './errors.js';
import type { Call, Pending } from './failover.js';
import { Failure } from './failure.js';
import { COMMON_OPTIONS, type Zookie, requireArray, requireOptions, requireText, toFlag, toSignal } from './options.js';
import { type Relationship, toRelationship } from './relationships.js';
import { type Session, toZookie } from './session.js';
import { onAbort } from './signals.js';
import { encode, pathOf } from './transport.js';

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

const HISTORY_HASH = 'x-quorate-watch-history-hash';
const RESUME_PAUSE_MS = 100;
/** A node that has news sends a message within a second. gRPC ends a connection whose ping has no answer for five. */
const STALLED_MS = 4_000;
/** How long streams may time out while a change waits. A node that is cut off is silent too, until it ends its watches. */
const BEHIND_MS = 35_000;
/** A watch reads nothing while it asks for the cluster's zookie, so that call does not get the client's timeout. */
const ZOOKIE_MS = 2_000;
const STALLED =
  "the watch's streams keep timing out without the next change, which may be too large for the link or a proxy's timeout";
const WATCH = WatchService.method.watch;

/** @internal `closing` is the session's signal from the time when the application asked for the watch. */
export async function* watch(
  session: Session,
  closing: AbortSignal,
  options: WatchOptions,
): AsyncGenerator<Change, void, undefined> {
  requireOptions(options, ['after', 'existing', 'types', ...COMMON_OPTIONS]);
  const types = requireArray('types', options.types ?? []).map((type) => requireText('each of the types', type));
  const existing = toFlag('existing', options.existing);
  let after = toZookie('after', options.after);
  if (existing && after)
    throw new InvalidRequest('a watch starts either `after` a zookie or with the `existing` relationships');
  const stop = new AbortController();
  const call = { ...session.read({ timeoutMs: options.timeoutMs ?? session.waitTimeoutMs }), signal: stop.signal };
  const signals = [session.transport.closing, closing, toSignal(options.signal)];
  const listeners = signals.map((signal) => signal && onAbort(signal, () => stop.abort()));
  onAbort(stop.signal, () => listeners.forEach((stopListening) => stopListening?.()));
  try {
    if (!existing && !after) {
      // A node sends no zookie until something changes. Without one, a watch that broke early would resume with a gap.
      after = await latestZookie(session, call);
      yield { updates: [], zookie: after };
    }
    yield* follow(session, call, types, after);
  } catch (error) {
    if (!stop.signal.aborted) throw error;
  } finally {
    stop.abort();
  }
}

async function latestZookie(session: Session, call: Call): Promise<string> {
  return (await session.unary(ConsistencyService.method.getFloors, {}, call)).response.readAt?.token ?? '';
}

/** The changes after a zookie, from one stream after another. Without a zookie, the existing relationships come first. */
async function* follow(
  session: Session,
  call: Call & { signal: AbortSignal },
  types: string[],
  after: string | undefined,
): AsyncGenerator<Change, void, undefined> {
  const { transport, names } = session;
  const { signal } = call;
  // With the hash, a node refuses to resume if the cluster was rolled back meanwhile.
  let historyHash = '';
  let isInSnapshot = false;
  let behindSince: number | undefined;

  /** Whether the cluster has a state after the watch's zookie. False if no node can tell, as without a quorum. */
  function isBehind(): Promise<boolean> {
    // The read is linearizable, so another zookie is a newer one.
    return latestZookie(session, { ...call, timeoutMs: ZOOKIE_MS }).then(
      (latest) => latest !== after,
      () => false,
    );
  }

  function open(endpoint: Endpoint): Stream {
    const headers = call.metadata.clone();
    headers.set(HISTORY_HASH, historyHash);
    if (after === undefined) headers.set('quorate-watch-snapshot', 'true');
    const request = encode(WATCH.input, {
      optionalObjectTypes: types,
      optionalStartCursor: after === undefined ? undefined : { token: after },
      optionalUpdateKinds: [WatchKind.INCLUDE_RELATIONSHIP_UPDATES, WatchKind.INCLUDE_CHECKPOINTS],
    });
    return new Stream(endpoint, request, headers);
  }

  for (;;) {
    const stream = await transport.retry(WATCH, call, open);
    const acceptedAt = performance.now();
    let isSilent = true;
    for await (const response of stream.responses(signal)) {
      if (signal.aborted) return;
      isSilent = false;
      behindSince = undefined;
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
    if (signal.aborted) return;
    const { endpoint, failure } = stream;
    // A node that is stale or stops says so. Without a reason, a proxy may just have ended an idle stream.
    if (failure.code === Code.UNAVAILABLE && failure.reason !== undefined) endpoint.noteFailure();
    if (isInSnapshot) {
      const message = `the existing relationships broke off (${failure.message}): discard them, and start again`;
      throw new Failure(Code.UNAVAILABLE, message).toError();
    }
    if (!failure.isTransient) throw failure.toError();
    if (isSilent && performance.now() - acceptedAt >= STALLED_MS && failure.reason === undefined) {
      if (behindSince === undefined) {
        if (await isBehind()) behindSince = performance.now();
      } else if (performance.now() - behindSince > BEHIND_MS) {
        throw new Failure(Code.UNAVAILABLE, `${STALLED} (${failure.message})`).toError();
      }
    }
    transport.report(WATCH, endpoint, failure);
    await sleep(RESUME_PAUSE_MS);
  }
}

/** One call of Watch, with its connection. The call has no deadline, which would end the whole watch. */
class Stream implements Pending<Stream> {
  /** Resolves when a node has accepted the watch. */
  readonly result: Promise<Stream>;
  /** Why the stream ended. */
  failure = new Failure(Code.UNAVAILABLE, 'the watch ended');
  readonly #connection: Connection;
  readonly #call: ClientReadableStream<WatchResponse>;

  constructor(
    readonly endpoint: Endpoint,
    request: Buffer,
    metadata: Metadata,
  ) {
    const decode = (bytes: Buffer): WatchResponse => fromBinary(WATCH.output, bytes);
    this.#connection = endpoint.openConnection();
    this.#call = this.#connection.client.makeServerStreamRequest(pathOf(WATCH), (it: Buffer) => it, decode, request, metadata);
    this.result = new Promise((resolve, reject) => {
      this.#call
        // A proxy's error page has headers too.
        .on('metadata', (headers: Metadata) => String(headers.get('content-type')).includes('grpc') && resolve(this))
        .on('error', (error: ServiceError) => (this.failure = Failure.of(error)))
        .on('status', () => reject(this.failure));
    });
  }

  async *responses(signal: AbortSignal): AsyncGenerator<WatchResponse, void, undefined> {
    const stopListening = onAbort(signal, () => this.cancel());
    try {
      for await (const response of this.#call) {
        // The application may never ask for the next change.
        this.#connection.holdProcess(false);
        yield response;
        this.#connection.holdProcess(true);
      }
    } catch {
      // The listener has kept the error in `failure`.
    } finally {
      stopListening();
      this.cancel();
    }
  }

  cancel(): void {
    this.#call.cancel();
    this.#connection.holdProcess(false);
    this.#connection.close();
  }
}
