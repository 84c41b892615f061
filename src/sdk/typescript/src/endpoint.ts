// The servers of a client. A host is one entry of the settings, and has an endpoint for each of its IP addresses.

import { promises as dns } from 'node:dns';
import { isIP, isIPv4 } from 'node:net';
import { type ChannelCredentials, status as Code } from '@grpc/grpc-js';
import { Connection, type Server, type TlsFiles, readCredentials } from './connection.js';
import { InvalidRequest } from './errors.js';
import { Failure } from './failure.js';
import { requireArray, requireText } from './options.js';
import type { Settings } from './settings.js';

/** How long an endpoint gets no calls after a failure, while others work. */
const AVOID_MS = 10_000;
/** A channel without a connection is replaced at this age: grpc-js never gives up on a connection that stays silent. */
const CONNECT_MS = 3_000;
/** The age at which a name is looked up again: when it is used, and after a failure. */
const LOOKUP_MS = 30_000;
const LOOKUP_AFTER_FAILURE_MS = 1_000;
/** An attempt is late after twice the endpoint's usual time, and at most after a second. */
const LATE_FACTOR = 2;
const MAX_LATE_MS = 1_000;
/** The usual time is that of the slowest recent answer: each quicker answer shrinks it by this factor. */
const USUAL_DECAY = 0.75;

type Security = TlsFiles & Pick<Settings, 'key'>;

export class Host implements Server {
  readonly name: string;
  readonly port: string;
  readonly authority: string;
  readonly usesTls: boolean;
  /** Never empty. Until a name is resolved, it has one endpoint without an address. */
  endpoints: readonly Endpoint[];
  /** The IP version that answered last. Addresses of the other version are usually the same nodes, or unreachable. */
  family: number;
  readonly #files: TlsFiles | undefined;
  #credentials: ChannelCredentials;
  #lookup: Promise<void> | undefined;
  #lookedUpAt = -Infinity;
  #lookupError = 'the name has no address';

  static parseList(what: string, list: string | readonly string[], security: Security): Host[] {
    const names = typeof list === 'string' ? list.split(',') : requireArray(what, list);
    return names.map((name) => new Host(requireText(`each of the ${what}`, name).trim(), security));
  }

  constructor(name: string, { key, ca, certificate, certificateKey }: Security) {
    const [, scheme, host, port] = /^(?:(https?):\/\/)?([\w.-]+|\[[\da-fA-F:.]+\])(?::(\d{1,5}))?\/?$/.exec(name) ?? [];
    if (!host || !(port ?? scheme) || Number(port) > 65_535) {
      throw new InvalidRequest(
        `${JSON.stringify(name)} is not an endpoint: write HOST:PORT, after https:// or http:// if needed`,
      );
    }
    this.name = host.replace(/^\[|\]$/g, '');
    this.port = port ?? (scheme === 'https' ? '443' : '80');
    this.authority = `${host}:${this.port}`;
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
    this.#files = this.usesTls ? { ca, certificate, certificateKey } : undefined;
    this.#credentials = readCredentials(this.name, this.#files);
    this.family = isIP(this.name);
    this.endpoints = [new Endpoint(this, this.family ? this.name : '')];
  }

  credentials(): ChannelCredentials {
    try {
      this.#credentials = readCredentials(this.name, this.#files);
    } catch {
      // The files are being rotated: the last good ones stay in use.
    }
    return this.#credentials;
  }

  /** Looks the name up in the background, if the last lookup is this old. A failed lookup keeps the known addresses. */
  refresh(ageMs = LOOKUP_MS): void {
    if (this.#lookup || performance.now() - this.#lookedUpAt < ageMs || isIP(this.name)) return;
    this.#lookedUpAt = performance.now();
    this.#lookup = dns
      .lookup(this.name, { all: true })
      .then((found) => this.#setAddresses([...new Set(found.map((it) => it.address))]))
      .catch((error: Error) => void (this.#lookupError = error.message))
      .finally(() => (this.#lookup = undefined));
  }

  /** Waits for the first addresses. Rejects with a `Failure`. */
  async resolve(): Promise<void> {
    this.refresh(LOOKUP_AFTER_FAILURE_MS);
    await this.#lookup;
    if (!this.family) throw new Failure(Code.UNAVAILABLE, this.#lookupError);
  }

  #setAddresses(ips: string[]): void {
    const preferred = ips.find((ip) => isIP(ip) === (this.family || 4)) ?? ips[0];
    if (preferred === undefined) return;
    this.family = isIP(preferred);
    for (const known of this.endpoints) {
      known.ip ||= preferred;
      if (!ips.includes(known.ip)) known.close();
    }
    this.endpoints = ips.map((ip) => this.endpoints.find((known) => known.ip === ip) ?? new Endpoint(this, ip));
  }
}

/** One node or edge, and whether it has failed lately. */
export class Endpoint {
  /** When the endpoint last failed, unless it has answered since. */
  failedAt: number | undefined;
  /** Changes whenever the shared connection is closed. */
  connectionNumber = 0;
  readonly #lateAfterMs = new Map<string, number>();
  #openSockets = 0;
  #lastSocketClosedAt = -Infinity;
  #connection: Connection | undefined;

  constructor(
    readonly host: Host,
    /** Empty until the host's name is resolved. */
    public ip: string,
  ) {}

  /** Whether the address is not of its host's preferred IP version. */
  get isFallback(): boolean {
    return this.host.endpoints.length > 1 && isIP(this.ip) !== this.host.family;
  }

  /** The connection that calls share. */
  get connection(): Connection {
    return (this.#connection ??= this.openConnection());
  }

  /** A new connection, which the caller closes. */
  openConnection(): Connection {
    const address = `${isIPv4(this.ip) ? this.ip : `[${this.ip}]`}:${this.host.port}`;
    return new Connection(address, this.host, (socket) => {
      this.#openSockets++;
      socket.once('close', () => {
        this.#openSockets--;
        this.#lastSocketClosedAt = performance.now();
      });
    });
  }

  /** Whether an attempt may have arrived. Among several nodes of a name, one that has stopped must not put a write in doubt. */
  mayHaveReceived(startedAt: number): boolean {
    const isOneOfSeveral = this.host.endpoints.some((it) => it !== this && !it.isFallback);
    return this.#openSockets > 0 || this.#lastSocketClosedAt >= (isOneOfSeveral ? startedAt : 0);
  }

  /** Whether calls should prefer other endpoints. Calls return to an endpoint only once it has a connection again. */
  isAvoided(): boolean {
    if (this.failedAt === undefined) return false;
    if (performance.now() - this.failedAt < AVOID_MS) return true;
    if (this.ip && this.connection.connect()) return false;
    this.noteFailure();
    if (this.ip) this.connection.connect();
    return true;
  }

  /** The time within which an answer is usual here. For a new method, that of the quickest; 0 before any answer. */
  lateAfterMs(method: string): number {
    return this.#lateAfterMs.get(method) ?? (this.#lateAfterMs.size > 0 ? Math.min(...this.#lateAfterMs.values()) : 0);
  }

  noteAnswer(method: string, tookMs: number): void {
    const earlierMs = (this.#lateAfterMs.get(method) ?? 0) * USUAL_DECAY;
    this.#lateAfterMs.set(method, Math.min(Math.max(LATE_FACTOR * tookMs, earlierMs), MAX_LATE_MS));
    this.failedAt = undefined;
    if (this.host.endpoints.includes(this)) this.host.family = isIP(this.ip);
  }

  noteFailure(): void {
    this.failedAt = performance.now();
    this.renew();
  }

  /** Looks the name up again, and drops a channel that does not connect. The next channel reads rotated certificates. */
  renew(): void {
    this.host.refresh(LOOKUP_AFTER_FAILURE_MS);
    const connection = this.#connection;
    if (connection && performance.now() - connection.openedAt > CONNECT_MS && !connection.connect()) this.close();
  }

  /** Calls that were sent go on. */
  close(): void {
    this.#connection?.close();
    this.#connection = undefined;
    this.connectionNumber++;
  }

  toString(): string {
    return this.ip && this.ip !== this.host.name ? `${this.host.authority} (${this.ip})` : this.host.authority;
  }
}
