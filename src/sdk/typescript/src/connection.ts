// A gRPC channel to one IP address, with its TLS settings and its socket.

import { readFileSync } from 'node:fs';
import { type Socket, isIP } from 'node:net';
import { checkServerIdentity } from 'node:tls';
import * as grpc from '@grpc/grpc-js';
import { InvalidRequest } from './errors.js';
import type { Settings } from './settings.js';

const CHANNEL_OPTIONS: grpc.ChannelOptions = {
  // Unlike the default policy, this one reconnects without waiting for a call.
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

export type TlsFiles = Pick<Settings, 'ca' | 'certificate' | 'certificateKey'>;

export interface Server {
  /** The host name or IP address that the certificate must have. */
  readonly name: string;
  /** `HOST:PORT`, as in the settings. */
  readonly authority: string;
  credentials(): grpc.ChannelCredentials;
}

type OnConnect = (socket: Socket) => void;

export class Connection {
  readonly client: grpc.Client;
  readonly openedAt = performance.now();
  #socket: Socket | undefined;
  #isInHandshake = false;

  /** Connects when it is first used. `onConnect` is called before any request is sent. */
  constructor(address: string, server: Server, onConnect: OnConnect) {
    const original = server.credentials();
    // grpc-js sends the target as the server name. TLS forbids an IP address there, and proxies refuse a name that they lack.
    const target = { scheme: 'dns', path: isIP(server.name) ? '' : server.name };
    // Only the credentials get to see the socket.
    const credentials: grpc.ChannelCredentials = Object.create(original);
    credentials._createSecureConnector = (_, ...rest) =>
      this.#observe(original._createSecureConnector(target, ...rest), onConnect);
    this.client = new grpc.Client(`dns:///${address}`, credentials, {
      ...CHANNEL_OPTIONS,
      'grpc.default_authority': server.authority,
    });
  }

  /** Starts to connect, unless there is a connection. Returns whether there is one. */
  connect(): boolean {
    return this.client.getChannel().getConnectivityState(true) === grpc.connectivityState.READY;
  }

  /** Whether a running call keeps the process from ending, as it does by default. */
  holdProcess(holds: boolean): void {
    if (holds) this.#socket?.ref();
    else this.#socket?.unref();
  }

  /** Calls that were sent go on. */
  close(): void {
    const isSilent = this.#isInHandshake || this.#socket?.bytesRead === 0;
    this.client.close();
    // grpc-js would leave the socket to a frozen node open.
    if (isSilent) this.#socket?.destroy();
  }

  #observe(connector: grpc.experimental.SecureConnector, onConnect: OnConnect): grpc.experimental.SecureConnector {
    const connect = connector.connect.bind(connector);
    connector.connect = async (socket) => {
      if (this.client.getChannel().getConnectivityState(false) === grpc.connectivityState.SHUTDOWN) {
        throw new Error('the channel is closed');
      }
      // A frozen node never ends the handshake.
      this.#socket = socket.unref();
      this.#isInHandshake = true;
      const secured = await connect(socket);
      this.#socket = secured.socket;
      this.#isInHandshake = false;
      onConnect(secured.socket);
      return secured;
    };
    return connector;
  }
}

/** Credentials that accept only a certificate for `name`. Without `files`, there is no TLS. */
export function readCredentials(name: string, files: TlsFiles | undefined): grpc.ChannelCredentials {
  if (!files) return grpc.credentials.createInsecure();
  const read = (setting: keyof TlsFiles): Buffer | undefined => {
    const path = files[setting];
    if (path === undefined) return undefined;
    // The message does not quote the setting, which may be a private key.
    if (typeof path !== 'string' || path.includes('-----BEGIN')) throw new Error(`\`${setting}\` must be the path of a file`);
    const pem = readFileSync(path);
    if (!pem.includes('-----BEGIN')) throw new Error(`${path} is not a PEM file`);
    return pem;
  };
  try {
    return grpc.credentials.createSsl(read('ca'), read('certificateKey'), read('certificate'), {
      checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
    });
  } catch (error) {
    throw new InvalidRequest(`TLS cannot be used: ${(error as Error).message}`);
  }
}
