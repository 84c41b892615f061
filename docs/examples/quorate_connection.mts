// Copy this file: a connection to Quorate that survives a crashed or frozen node.
// Needs Node.js 26, and `npm install @authzed/authzed-node @grpc/grpc-js`.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { v1 } from '@authzed/authzed-node';
import { InterceptingCall, Metadata, credentials, status } from '@grpc/grpc-js';
import type { CallOptions, ChannelCredentials, ClientOptions, Interceptor, ServiceError } from '@grpc/grpc-js';

export interface Settings {
  /** `NAME:PORT` with a DNS name of all nodes, or `IP:PORT,IP:PORT,...`. */
  endpoints: string;
  key: string;
  store?: string;
  /** Your CA's certificate, in PEM. Without it there is no TLS. */
  ca?: Buffer;
}

/** One attempt of a call. It must pass both arguments on to the client. */
export type Attempt<T> = (metadata: Metadata, options: CallOptions) => Promise<T>;

const TRANSIENT = [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.ABORTED, status.CANCELLED];
const IDEMPOTENCY_KEY = 'quorate-idempotency-key';
/** The queries that edges serve. They need no idempotency key. */
const QUERY = /\/(Check|Lookup)\w+$/;

/** The arguments for the constructor of any gRPC client, such as one for `quorate.v1`. */
export function channel({ endpoints, key, store, ca }: Settings): [string, ChannelCredentials, ClientOptions] {
  const addMetadata: Interceptor = (options, nextCall) =>
    new InterceptingCall(nextCall(options), {
      start(given, listener, next) {
        const metadata = given.clone();
        metadata.set('authorization', `Bearer ${key}`);
        if (store) metadata.set('quorate-store', store);
        if (QUERY.test(options.method_definition.path)) metadata.remove(IDEMPOTENCY_KEY);
        next(metadata, listener);
      },
    });
  const target = endpoints.includes(',') ? `ipv4:${endpoints}` : `dns:///${endpoints}`;
  return [target, ca ? credentials.createSsl(ca) : credentials.createInsecure(), {
    interceptors: [addMetadata],
    'grpc.service_config': '{"loadBalancingConfig": [{"round_robin": {}}]}',
    // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
    'grpc.keepalive_time_ms': 10_000,
    'grpc.keepalive_timeout_ms': 5_000,
    'grpc.keepalive_permit_without_calls': 1,
    // After an outage, gRPC would wait up to two minutes before it connects again.
    'grpc.max_reconnect_backoff_ms': 1_000,
  }];
}

/** SpiceDB's client. */
export function connect(settings: Settings): v1.ZedClientInterface {
  const [target, security, options] = channel(settings);
  return v1.NewClientWithChannelCredentials(target, security, undefined, options);
}

/**
 * Makes a call, and retries at the next node. Each attempt has `timeoutMs`.
 * All attempts have the same idempotency key. Writes that are unsafe to retry refuse the key: call those on the client itself.
 */
export async function call<T>(attempt: Attempt<T>, given = new Metadata(), timeoutMs = 2_000, retryForMs = 20_000): Promise<T> {
  const metadata = given.clone();
  if (metadata.get(IDEMPOTENCY_KEY).length === 0) metadata.set(IDEMPOTENCY_KEY, randomUUID());
  const end = performance.now() + retryForMs;
  for (let pause = 50; ; pause = Math.min(2 * pause, 1_000)) {
    try {
      return await attempt(metadata, { deadline: Date.now() + timeoutMs });
    } catch (error) {
      if (!TRANSIENT.includes((error as ServiceError).code) || performance.now() > end) throw error;
    }
    await sleep(pause);
  }
}

/** Like `call`, for a write that removes access: resolves only when every node and edge enforces the write. */
export function revoke<T>(attempt: Attempt<T>, given = new Metadata()): Promise<T> {
  const metadata = given.clone();
  metadata.set('quorate-await', 'required');
  return call(attempt, metadata, 20_000, 60_000);
}
