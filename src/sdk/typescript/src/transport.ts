// Sends requests to the servers of a client. failover.ts decides where and when.
//
// Invariants: a call has one deadline and one idempotency key. A stream is read to its end here, so the application's pace
// never holds up the connection that calls share.

import { type DescMessage, type DescMethod, type MessageInitShape, type MessageShape } from '@bufbuild/protobuf';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { Metadata, ServiceError } from '@grpc/grpc-js';
import type { Endpoint, Host } from './endpoint.js';
import { InvalidRequest } from './errors.js';
import { type Actions, type Call, Failover, type Pending, type Servers } from './failover.js';
import { Failure } from './failure.js';
import { invalid } from './options.js';
import type { Settings } from './settings.js';

export const MAY_SHORTEN = 'quorate-may-shorten';

const HEALTH_CHECK = '/grpc.health.v1.Health/Check';
/** How long the connections wait for another call, in a program that closes a derived client after each request. */
const IDLE_MS = 1_000;

export type Method<Input extends DescMessage, Output extends DescMessage> = DescMethod & { input: Input; output: Output };

export interface Response<Message> {
  /** One, unless the method returns a stream. */
  messages: Message[];
  headers: Metadata | undefined;
  /** The server that has answered. */
  endpoint: Endpoint;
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

export class Transport implements Servers {
  readonly #closing = new AbortController();
  readonly closing: AbortSignal = this.#closing.signal;
  #runningCalls = 0;
  #wantsToDisconnect = false;
  #hasDisconnected = false;
  #idleTimer: NodeJS.Timeout | undefined;
  #turn = Math.floor(Math.random() * 1_000);

  constructor(
    readonly nodes: readonly Host[],
    readonly edges: readonly Host[],
    private readonly onRetry: Settings['onRetry'],
  ) {
    if (nodes.length === 0) throw new InvalidRequest('`endpoints` names no node');
    if (onRetry !== undefined && typeof onRetry !== 'function') throw invalid('onRetry', 'a function', onRetry);
  }

  close(): void {
    this.#closing.abort();
    this.#disconnect();
  }

  /** Closes the connections once no call runs: at once the first time, and then after `IDLE_MS`. A later call connects again. */
  disconnectWhenIdle(): void {
    this.#wantsToDisconnect = true;
    if (this.#runningCalls > 0) return;
    if (this.#hasDisconnected) this.#idleTimer ??= setTimeout(() => this.#disconnect(), IDLE_MS).unref();
    else this.#disconnect();
  }

  #stopIdleTimer(): void {
    clearTimeout(this.#idleTimer);
    this.#idleTimer = undefined;
  }

  #disconnect(): void {
    this.#stopIdleTimer();
    this.#wantsToDisconnect = false;
    this.#hasDisconnected = true;
    for (const endpoint of [...this.nodes, ...this.edges].flatMap((host) => host.endpoints)) endpoint.close();
  }

  async send<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    call: Call,
  ): Promise<Response<MessageShape<Output>>> {
    const bytes = encode(method.input, request);
    return this.retry(method, call, (endpoint, timeoutMs) => attempt(endpoint, method, bytes, call, timeoutMs));
  }

  /** Runs `send` until it succeeds, or the call is over. */
  async retry<T>(method: DescMethod, call: Call, send: Actions<T>['send']): Promise<T> {
    if (this.closing.aborted) throw new InvalidRequest('the client is closed');
    const actions: Actions<T> = {
      method: method.name,
      send,
      probe: (endpoint, timeoutMs) => probe(endpoint, call, timeoutMs),
      report: (endpoint, failure) => this.report(method, endpoint, failure),
    };
    this.#runningCalls++;
    this.#stopIdleTimer();
    try {
      return await new Failover(this, call, actions, this.#turn++).run();
    } finally {
      this.#runningCalls--;
      if (this.#wantsToDisconnect) this.disconnectWhenIdle();
    }
  }

  /** Tells the application of a failed or slow attempt. An error of its hook must not change the outcome of a call. */
  report(method: DescMethod, endpoint: Endpoint, { codeName: code, reason, message }: Failure): void {
    if (!this.onRetry || this.closing.aborted) return;
    Promise.resolve({ method: method.name, endpoint: String(endpoint), code, reason, message })
      .then(this.onRetry)
      .catch((error: unknown) => process.emitWarning(`the hook onRetry of quorate-client has thrown: ${error}`));
  }
}

function probe(endpoint: Endpoint, call: Call, timeoutMs: number): Pending<unknown> {
  const { result, cancel } = start(endpoint, HEALTH_CHECK, true, unchanged, Buffer.alloc(0), call, timeoutMs);
  return { result: result.catch((failure: Failure) => failure.isTransient && Promise.reject(failure)), cancel };
}

function attempt<Output extends DescMessage>(
  endpoint: Endpoint,
  method: Method<DescMessage, Output>,
  request: Buffer,
  call: Call,
  timeoutMs: number,
): Pending<Response<MessageShape<Output>>> {
  const decode = (bytes: Buffer): MessageShape<Output> => fromBinary<Output>(method.output, bytes);
  return start(endpoint, pathOf(method), method.methodKind === 'unary', decode, request, call, timeoutMs);
}

function start<Message>(
  endpoint: Endpoint,
  path: string,
  isUnary: boolean,
  decode: (bytes: Buffer) => Message,
  request: Buffer,
  call: Call,
  timeoutMs: number,
): Pending<Response<Message>> {
  const { client } = endpoint.connection;
  let started: { cancel(): void } | undefined;
  const result = new Promise<Response<Message>>((resolve, reject) => {
    const response: Response<Message> = { messages: [], headers: undefined, endpoint };
    const options = { deadline: Date.now() + timeoutMs };
    // OpenTelemetry's instrumentation writes into the metadata, which calls share.
    const metadata = call.metadata.clone();
    if (isUnary) {
      started = client
        .makeUnaryRequest(path, unchanged, decode, request, metadata, options, (error, message) => {
          if (error) return reject(Failure.of(error));
          if (message) response.messages.push(message);
          resolve(response);
        })
        .on('metadata', (headers: Metadata) => (response.headers = headers));
    } else {
      started = client
        .makeServerStreamRequest(path, unchanged, decode, request, metadata, options)
        .on('data', (message: Message) => response.messages.push(message))
        .on('error', (error: ServiceError) => reject(Failure.of(error)))
        .on('end', () => resolve(response));
    }
  });
  return { result, cancel: () => started?.cancel() };
}
