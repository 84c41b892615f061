// The settings of a client, and the environment variables that it shares with the `quorate` command.

import type { Consistency } from './options.js';

export interface Settings {
  /** The nodes, as a list or with commas: `https://HOST:PORT`, `http://HOST:PORT`, or `HOST:PORT`. */
  endpoints: string | readonly string[];
  /** Edges, in the same form. Checks go there first. With edges, `store` must be set. */
  edges?: string | readonly string[] | undefined;
  /** The API key, or a token. */
  key?: string | undefined;
  /** By name or id. The default is the store that the key is bound to, else `default`. */
  store?: string;
  /** On whose behalf the client acts, for the audit log. */
  actor?: string | undefined;
  /** The path of a PEM file with the CAs to trust, instead of Node's. */
  ca?: string | undefined;
  /** The path of a PEM file with the client's certificate, for mTLS. */
  certificate?: string | undefined;
  /** The path of a PEM file with the private key of that certificate. */
  certificateKey?: string | undefined;
  /** For reads without a zookie. The default is `full`. */
  consistency?: Consistency | undefined;
  /** Whether relationships have escaped ids: `ann=40example=2Ecom` for `ann@example.com`. */
  escapeIds?: boolean | undefined;
  /** The deadline of a call with all of its attempts. The default is 10 seconds. */
  timeoutMs?: number | undefined;
  /** Whether all writes wait until every node and edge enforces them, or none. By default, those that can take access away. */
  wait?: boolean | undefined;
  /** The deadline of a write that may wait. The default is 60 seconds, or `timeoutMs` if that is longer. */
  waitTimeoutMs?: number | undefined;
  /** Is called for each attempt that fails or is slow, unless a node has refused the call for good. For logs and metrics. */
  onRetry?: ((retry: Retry) => unknown) | undefined;
}

/** An attempt that failed or is slow. The client tries again if that is safe, and if there is time. */
export interface Retry {
  /** The method of the API, such as `CheckPermission`. */
  readonly method: string;
  /** The node or edge: `10.0.0.7:50051`, or `quorate.internal:50051 (10.0.0.7)`. */
  readonly endpoint: string;
  /** The name of the gRPC code. A slow attempt has `DEADLINE_EXCEEDED`. */
  readonly code: string;
  /** The reason that the server gave, if it answered. */
  readonly reason: string | undefined;
  readonly message: string;
}

const VARIABLES = {
  endpoints: 'QUORATE_ENDPOINT',
  key: 'QUORATE_KEY',
  store: 'QUORATE_STORE',
  actor: 'QUORATE_ACTOR',
  ca: 'QUORATE_CA',
  certificate: 'QUORATE_CERTIFICATE',
  certificateKey: 'QUORATE_CERTIFICATE_KEY',
} satisfies Partial<Record<keyof Settings, string>>;

export const SETTINGS = [
  ...Object.keys(VARIABLES),
  'edges',
  'consistency',
  'escapeIds',
  'timeoutMs',
  'wait',
  'waitTimeoutMs',
  'onRetry',
];

/** An empty variable counts as unset, and so does an override that is undefined, except for the store. */
export function fromEnvironment(overrides: Partial<Settings>): Settings {
  const variables = Object.entries(VARIABLES).map(([setting, variable]) => [setting, process.env[variable] || undefined]);
  const overriding = Object.entries(overrides).filter(([name, setting]) => setting !== undefined || name === 'store');
  const given = [...variables.filter(([, setting]) => setting !== undefined), ...overriding];
  return { endpoints: '127.0.0.1:50051', ...Object.fromEntries(given) };
}
