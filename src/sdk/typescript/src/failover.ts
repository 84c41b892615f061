// The attempts of one call: where and when each starts, and which error the call ends with.
//
// Every attempt has the whole remaining deadline. A failed attempt is replaced. A slow attempt is hedged: it keeps running,
// and another starts beside it. With a deadline of 10 seconds and no answer, attempts start after 0, 2 and 6 seconds.
// A hedge also waits until the answer is late for its endpoint. A short deadline would else double a distant node's calls.
// A write that waits only if it revokes has a long deadline, but is usually quick: its attempts start after 0, 2 and 12 seconds.
//
// Invariant: a write without a key is sent again only if it certainly had no effect. Only its probe is hedged.

import { status as Code, type Metadata } from '@grpc/grpc-js';
import type { Endpoint, Host } from './endpoint.js';
import { AbortError, type Effect, type QuorateError } from './errors.js';
import { Failure } from './failure.js';
import { onAbort } from './signals.js';

export const AWAIT = 'quorate-await';
export const IDEMPOTENCY_KEY = 'quorate-idempotency-key';

/** The share of the deadline after which the first attempt is hedged. The delay then doubles. */
const HEDGE_SHARE = 1 / 5;
const MAX_RUNNING = 3;
/** How long one address of a name may take to connect before the others are tried too, as in RFC 8305. */
const NEXT_ADDRESS_MS = 250;
const FIRST_PAUSE_MS = 50;
const MAX_PAUSE_MS = 1_000;
/** What grpc-js puts around the cause of a failed connection. */
const GRPC_BOILERPLATE = /^.*Last error: (Error: )?|\s*\. Resolution note: $/g;

export interface Call {
  /** A `check` is a read that edges serve. A `keyed write` may be repeated; a `write` may not. */
  kind: 'check' | 'read' | 'keyed write' | 'write';
  metadata: Metadata;
  timeoutMs: number;
  /** For a write that waits only if it revokes: its deadline without waiting, from which the first hedge follows. */
  usualTimeoutMs?: number | undefined;
  /** Gets the first attempt, if it is healthy. */
  preferred?: Endpoint | undefined;
  signal: AbortSignal | undefined;
}

export interface Servers {
  readonly nodes: readonly Host[];
  readonly edges: readonly Host[];
  /** Is aborted when the client is closed. */
  readonly closing: AbortSignal;
}

export interface Pending<T> {
  /** Rejects with a `Failure`. */
  readonly result: Promise<T>;
  cancel(): void;
}

export interface Actions<T> {
  /** The name of the method that `send` calls. */
  readonly method: string;
  send(endpoint: Endpoint, timeoutMs: number): Pending<T>;
  /** Succeeds if the endpoint answers at all. Nothing that cannot be repeated is sent to a frozen node. */
  probe(endpoint: Endpoint, timeoutMs: number): Pending<unknown>;
  report(endpoint: Endpoint, failure: Failure): void;
}

interface Attempt {
  readonly endpoint: Endpoint;
  readonly action: 'send' | 'probe';
  readonly startedAt: number;
  readonly connectionNumber: number;
  /** Undefined while the name is looked up. */
  pending?: Pending<unknown>;
  outcome?: { result: unknown } | { error: unknown };
}

export class Failover<T> {
  readonly #end: number;
  readonly #history: History;
  /** The oldest first. */
  #running: Attempt[] = [];
  /** The endpoints that have failed since the last pause. */
  readonly #failed = new Set<Endpoint>();
  /** The endpoints that get no further attempt. */
  readonly #excluded = new Set<Endpoint>();
  #prefersEdges = true;
  /** When the next attempt starts, and which attempt is slow by then. */
  #next: { at: number; slow?: Attempt } = { at: 0 };
  #hedgeMs: number;
  #pauseMs = FIRST_PAUSE_MS;
  #wake = (): void => {};

  constructor(
    private readonly servers: Servers,
    private readonly call: Call,
    private readonly actions: Actions<T>,
    /** Spreads calls over the healthy endpoints. */
    private readonly turn: number,
  ) {
    this.#end = performance.now() + call.timeoutMs;
    this.#hedgeMs = Math.min(call.timeoutMs, call.usualTimeoutMs ?? Infinity) * HEDGE_SHARE;
    this.#history = new History(call);
  }

  async run(): Promise<T> {
    const { signal } = this.call;
    const stopListening = signal && onAbort(signal, () => this.#wake());
    try {
      while (!signal?.aborted) {
        const attempt = this.#running.find((it) => it.outcome);
        if (!attempt?.outcome) {
          if (!(await this.#advance())) break;
        } else if ('error' in attempt.outcome) {
          if (!this.#noteFailure(attempt, attempt.outcome.error)) break;
        } else {
          this.#noteAnswer(attempt);
          if (attempt.action === 'send') return attempt.outcome.result as T;
          this.#cancelRunning();
          const sent = this.#start(attempt.endpoint, 'send');
          this.#next = this.call.kind === 'write' ? { at: Infinity } : this.#hedgeOf(sent);
        }
      }
    } finally {
      stopListening?.();
      this.#cancelRunning();
    }
    throw this.#history.toError();
  }

  /** Starts the attempt that is due, or waits until something happens. Returns whether the call goes on. */
  async #advance(): Promise<boolean> {
    const now = performance.now();
    if (now >= this.#end) {
      for (const attempt of this.#running) attempt.outcome ??= { error: silence(attempt, 'before the deadline') };
      return this.#running.length > 0;
    }
    const hasNode = this.servers.nodes.some((host) => host.endpoints.some((it) => !it.isFallback && !this.#excluded.has(it)));
    const mayStart = hasNode && !this.servers.closing.aborted && this.#running.length < MAX_RUNNING;
    if (!mayStart && this.#running.length === 0) return false;
    if (mayStart && now >= this.#next.at) {
      this.#startNext(now);
      return true;
    }
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve) => {
      this.#wake = resolve;
      timer = setTimeout(resolve, Math.ceil(Math.min(mayStart ? this.#next.at : Infinity, this.#end) - now));
    });
    clearTimeout(timer);
    return true;
  }

  #startNext(now: number): void {
    const { slow } = this.#next;
    if (slow) {
      this.actions.report(slow.endpoint, silence(slow, `within ${Math.round(now - slow.startedAt)} ms`));
      slow.endpoint.renew();
      this.#hedgeMs = Math.max(2 * this.#hedgeMs, this.call.timeoutMs * HEDGE_SHARE - this.#hedgeMs);
      this.#prefersEdges = false;
      this.#failed.clear();
    }
    const endpoint = this.#choose();
    if (endpoint) {
      // Behind a balancer of connections, the old one may lead to a leader that is cut off. Other hedges share the new one.
      const hasSlowConnection = slow?.endpoint === endpoint && slow.connectionNumber === endpoint.connectionNumber;
      // Not at an early hedge: such a leader is still ready then, and grpc-js drops a closed connection at its next ping.
      const isEarly = this.#end - now > this.call.timeoutMs * (1 - HEDGE_SHARE);
      if (hasSlowConnection && !isEarly && this.call.metadata.get(AWAIT).length > 0) endpoint.close();
      this.#next = this.#hedgeOf(this.#start(endpoint, this.call.kind === 'write' ? 'probe' : 'send'));
    } else {
      this.#next = { at: now + Math.max(this.#pauseMs * (0.5 + Math.random() / 2), this.#history.retryAfterMs) };
      this.#pauseMs = Math.min(2 * this.#pauseMs, MAX_PAUSE_MS);
      this.#failed.clear();
    }
  }

  #hedgeOf(slow: Attempt): { at: number; slow: Attempt } {
    return { at: slow.startedAt + Math.max(this.#hedgeMs, slow.endpoint.lateAfterMs(this.#methodOf(slow))), slow };
  }

  #methodOf({ action }: Attempt): string {
    return action === 'send' ? this.actions.method : action;
  }

  /** A healthy endpoint; or else the one whose failure is the oldest; or else one with a slow attempt, which may be a proxy. */
  #choose(): Endpoint | undefined {
    const { nodes, edges } = this.servers;
    const order = this.call.kind !== 'check' ? [nodes] : this.#prefersEdges ? [edges, nodes] : [nodes, edges];
    const isBusy = this.#isBusy.bind(this);
    // If a server has answered, its other IP version would only repeat the answer, sooner than the server asked for.
    const isCandidate = (it: Endpoint): boolean =>
      !this.#failed.has(it) && !this.#excluded.has(it) && !(it.isFallback && this.#history.hasAnswerOf(it.host));
    const others: Endpoint[] = [];
    for (const hosts of order) {
      const healthy = hosts.flatMap((host) => {
        host.refresh();
        const candidates = host.endpoints.filter(isCandidate);
        const usable = (isFallback: boolean): Endpoint[] =>
          candidates.filter((it) => it.isFallback === isFallback && !isBusy(it) && !it.isAvoided());
        others.push(...candidates);
        const preferred = usable(false);
        // A frozen node is frozen at both its addresses, so a hedge goes to another host first.
        return preferred.length > 0 || host.endpoints.some(isBusy) ? preferred : usable(true);
      });
      if (healthy.length > 0) return healthy.find((it) => it === this.call.preferred) ?? healthy[this.turn % healthy.length];
    }
    return others.sort((a, b) => Number(isBusy(a)) - Number(isBusy(b)) || (a.failedAt ?? 0) - (b.failedAt ?? 0))[0];
  }

  #start(endpoint: Endpoint, action: Attempt['action']): Attempt {
    const attempt: Attempt = { endpoint, action, startedAt: performance.now(), connectionNumber: endpoint.connectionNumber };
    const settle = (outcome: Attempt['outcome']): void => {
      attempt.outcome ??= outcome;
      this.#wake();
    };
    this.#running.push(attempt);
    this.#perform(attempt).then(
      (result) => settle({ result }),
      (error: unknown) => settle({ error }),
    );
    return attempt;
  }

  async #perform(attempt: Attempt): Promise<unknown> {
    const { endpoint, action } = attempt;
    if (!endpoint.ip) await endpoint.host.resolve();
    if (!this.#running.includes(attempt)) return undefined;
    if (this.servers.closing.aborted) throw new Failure(Code.CANCELLED, 'the client was closed');
    attempt.pending = this.actions[action](endpoint, this.#end - performance.now());
    if (endpoint.host.endpoints.length === 1 || (this.call.kind === 'write' && action === 'send'))
      return attempt.pending.result;
    const timer = setInterval(() => this.#awaitsConnection(attempt) || clearInterval(timer), NEXT_ADDRESS_MS).unref();
    return attempt.pending.result.finally(() => clearInterval(timer));
  }

  /** Fails an attempt that has no connection yet, once another address of its name has one. Returns whether to ask again. */
  #awaitsConnection(attempt: Attempt): boolean {
    const { endpoint } = attempt;
    const { endpoints } = endpoint.host;
    if (this.servers.closing.aborted || !endpoints.includes(endpoint) || endpoint.connection.connect()) return false;
    // An address that has failed this call and kept its connection is not frozen, so a retry may return there.
    const isUsable = (it: Endpoint): boolean => !this.#isBusy(it) && (this.#failed.has(it) || !it.isAvoided());
    if (!endpoints.some((it) => isUsable(it) && it.connection.connect())) return true;
    attempt.outcome ??= { error: new Failure(Code.UNAVAILABLE, 'another address of the name has connected first') };
    this.#wake();
    return false;
  }

  #isBusy(endpoint: Endpoint): boolean {
    return this.#running.some((it) => it.endpoint === endpoint);
  }

  /** Ends an attempt that got a result or a final refusal. The earlier attempts that it has overtaken count as failed. */
  #noteAnswer(attempt: Attempt): void {
    for (const { endpoint } of this.#running.slice(0, this.#running.indexOf(attempt))) endpoint.noteFailure();
    attempt.endpoint.noteAnswer(this.#methodOf(attempt), performance.now() - attempt.startedAt);
    this.#running = this.#running.filter((it) => it !== attempt);
  }

  /** Ends an attempt that failed. Returns whether the call goes on. */
  #noteFailure(attempt: Attempt, failure: unknown): boolean {
    if (!(failure instanceof Failure)) throw failure;
    const { endpoint } = attempt;
    attempt.pending?.cancel();
    if (failure.needsNode && this.servers.edges.includes(endpoint.host)) {
      this.#excluded.add(endpoint);
      this.#prefersEdges = false;
    } else {
      this.#history.add(attempt, failure);
      if (!failure.isTransient && !failure.isFault) {
        this.#noteAnswer(attempt);
        return false;
      }
      if (failure.reason !== 'NOT_ENFORCED' && !this.servers.closing.aborted) endpoint.noteFailure();
      (failure.isFault ? this.#excluded : this.#failed).add(endpoint);
    }
    this.actions.report(endpoint, failure);
    this.#running = this.#running.filter((it) => it !== attempt);
    this.#next = { at: 0 };
    return this.call.kind !== 'write' || this.#history.effect === 'none';
  }

  #cancelRunning(): void {
    for (const attempt of this.#running.splice(0)) {
      this.#history.addEffect(attempt, 'unknown');
      attempt.pending?.cancel();
    }
  }
}

function silence(attempt: Attempt, when: string): Failure {
  return new Failure(Code.DEADLINE_EXCEEDED, `${attempt.pending ? 'no answer' : 'the name was not resolved'} ${when}`);
}

/** The failed attempts of one call. */
class History {
  effect: Effect = 'none';
  retryAfterMs = 0;
  /** The failure that tells the most. */
  #failure: Failure | undefined;
  readonly #unanswered = new Map<Endpoint, Failure>();
  /** The hosts whose last failure was an answer of Quorate. */
  readonly #answering = new Set<Host>();

  constructor(private readonly call: Call) {}

  hasAnswerOf(host: Host): boolean {
    return this.#answering.has(host);
  }

  add(attempt: Attempt, failure: Failure): void {
    const { endpoint } = attempt;
    const isUnanswered = failure.reason === undefined && failure.isTransient;
    if (isUnanswered) this.#answering.delete(endpoint.host);
    else this.#answering.add(endpoint.host);
    this.retryAfterMs = failure.retryAfterMs;
    if (this.effect === 'stored' && failure.effect !== 'stored') return;
    this.addEffect(attempt, failure.effect);
    if (!isUnanswered || this.#failure?.reason === undefined) this.#failure = failure;
    // The first failure has the cause, such as a certificate; the last attempt often just runs out of time.
    if (isUnanswered && !this.#unanswered.has(endpoint)) this.#unanswered.set(endpoint, failure);
  }

  /** Once the write is stored, nothing that follows changes that. A refusal says nothing about another attempt. */
  addEffect({ action, pending, endpoint, startedAt }: Attempt, effect: Effect): void {
    const isSent = action === 'send' && pending !== undefined && endpoint.mayHaveReceived(startedAt);
    if (isSent && this.call.kind.endsWith('write') && effect !== 'none' && this.effect !== 'stored') this.effect = effect;
  }

  toError(): QuorateError {
    const { metadata, signal } = this.call;
    const idempotencyKey = metadata.get(IDEMPOTENCY_KEY)[0]?.toString();
    if (signal?.aborted) {
      return AbortError.of(signal, { effect: this.effect, zookie: this.#failure?.details.zookie, idempotencyKey });
    }
    let failure = this.#failure ?? new Failure(Code.DEADLINE_EXCEEDED, 'the call ended before a node was asked');
    if (failure.reason === undefined && failure.isTransient && this.#unanswered.size > 0) {
      const causes = [...this.#unanswered].map(([endpoint, { message }]) => {
        return `${endpoint} ${endpoint.host.usesTls ? 'with' : 'without'} TLS: ${message.replace(GRPC_BOILERPLATE, '')}`;
      });
      failure = new Failure(failure.code, `no node answered; ${causes.join('; ')}`);
    }
    return failure.toError(this.effect, idempotencyKey);
  }
}
