// One node or edge: its address, its TLS settings, its channel, and whether it has failed lately.

import { readFileSync } from 'node:fs';
import { isIPv4 } from 'node:net';
import * as grpc from '@grpc/grpc-js';
import { InvalidRequest } from './errors.js';
import { requireArray, requireText } from './options.js';
import type { Settings } from './settings.js';

/** How long an endpoint gets no calls after a failure, while others work. */
const AVOID_MS = 10_000;
/** A channel without a connection is replaced at this age: grpc-js never gives up on a connection that stays silent. */
const CONNECT_MS = 3_000;

const CHANNEL_OPTIONS: grpc.ChannelOptions = {
  // One host name may have the addresses of several nodes.
  'grpc.service_config': '{"loadBalancingConfig": [{"round_robin": {}}]}',
  'grpc.service_config_disable_resolution': 1,
  // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.keepalive_permit_without_calls': 1,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1_000,
  // A long filter, or one transaction of a watch, can exceed the default of 4 MiB.
  'grpc.max_receive_message_length': 256 << 20,
  // Otherwise channels to one address share a connection: a new channel would inherit a silent one.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_http_proxy': 0,
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
};

type Security = Pick<Settings, 'key' | 'ca' | 'certificate' | 'certificateKey'>;

export class Endpoint {
  readonly address: string;
  readonly usesTls: boolean;
  /** When the endpoint last failed, unless it has answered since. */
  failedAt: number | undefined;
  readonly #security: Security;
  #credentials: grpc.ChannelCredentials;
  #channel: grpc.Client | undefined;
  #openedAt = 0;

  static parseList(what: string, list: string | readonly string[], security: Security): Endpoint[] {
    const names = typeof list === 'string' ? list.split(',') : requireArray(what, list);
    return names.map((name) => new Endpoint(requireText(`each of the ${what}`, name).trim(), security));
  }

  constructor(name: string, { key, ca, certificate, certificateKey }: Security) {
    const [, scheme, host, port] = /^(?:(https?):\/\/)?([\w.-]+|\[[\da-fA-F:.]+\])(?::(\d{1,5}))?\/?$/.exec(name) ?? [];
    if (!host || !(port ?? scheme) || Number(port) > 65_535) {
      throw new InvalidRequest(
        `${JSON.stringify(name)} is not an endpoint: write HOST:PORT, after https:// or http:// if needed`,
      );
    }
    this.address = `${host}:${port ?? (scheme === 'https' ? 443 : 80)}`;
    this.usesTls = scheme ? scheme === 'https' : ca !== undefined || certificate !== undefined;
    const isLoopback = host.toLowerCase() === 'localhost' || host === '[::1]' || (isIPv4(host) && host.startsWith('127.'));
    if (key !== undefined && !scheme && !this.usesTls && !isLoopback) {
      throw new InvalidRequest(
        `${name} is another machine, and without TLS others on the network could read the key: ` +
          `use https://${name}, or http://${name} to send the key anyway`,
      );
    }
    if ((certificate === undefined) !== (certificateKey === undefined)) {
      throw new InvalidRequest('`certificate` and `certificateKey` must be set together');
    }
    this.#security = { ca, certificate, certificateKey };
    this.#credentials = this.#readCredentials();
  }

  /** The channel that calls share. It connects when it is first used. */
  get channel(): grpc.Client {
    if (!this.#channel) {
      this.#channel = this.openChannel();
      this.#openedAt = performance.now();
    }
    return this.#channel;
  }

  /** A new channel, which the caller closes. */
  openChannel(): grpc.Client {
    try {
      this.#credentials = this.#readCredentials();
    } catch {
      // The files are being rotated: the last good ones stay in use.
    }
    return new grpc.Client(`dns:///${this.address}`, this.#credentials, CHANNEL_OPTIONS);
  }

  /** Whether calls should prefer other endpoints. Calls return to an endpoint only once it has a connection again. */
  isAvoided(): boolean {
    if (this.failedAt === undefined) return false;
    if (performance.now() - this.failedAt < AVOID_MS) return true;
    if (this.#connect()) return false;
    this.noteFailure();
    this.#connect();
    return true;
  }

  noteFailure(): void {
    this.failedAt = performance.now();
    // A new channel also looks the name up again, and reads rotated certificates.
    if (this.#channel && this.failedAt - this.#openedAt > CONNECT_MS && !this.#connect()) this.close();
  }

  /** Calls that were sent go on. */
  close(): void {
    this.#channel?.close();
    this.#channel = undefined;
  }

  /** Starts to connect, unless there is a connection. Returns whether there is one. */
  #connect(): boolean {
    return this.channel.getChannel().getConnectivityState(true) === grpc.connectivityState.READY;
  }

  #readCredentials(): grpc.ChannelCredentials {
    if (!this.usesTls) return grpc.credentials.createInsecure();
    const read = (setting: keyof Security): Buffer | undefined => {
      const path = this.#security[setting];
      if (path === undefined) return undefined;
      // The message does not quote the setting, which may be a private key.
      if (typeof path !== 'string' || path.includes('-----BEGIN')) throw new Error(`\`${setting}\` must be the path of a file`);
      const pem = readFileSync(path);
      if (!pem.includes('-----BEGIN')) throw new Error(`${path} is not a PEM file`);
      return pem;
    };
    try {
      return grpc.credentials.createSsl(read('ca'), read('certificateKey'), read('certificate'));
    } catch (error) {
      throw new InvalidRequest(`TLS cannot be used: ${(error as Error).message}`);
    }
  }
}
