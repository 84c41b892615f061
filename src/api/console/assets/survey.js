// Fetches overviews of the cluster's status, and evaluates each overview and the difference between two. Creates no
// elements.

import { call, CallError } from "./api.js";
import { number } from "./dom.js";

const BETWEEN_LOOKS = 2000;
/** A node that takes longer for an overview counts as silent. */
const SILENT_MS = 5000;
/** Nodes renew their last sample every five seconds. */
const BETWEEN_HOURS = 5000;

/** The overview as this node has it now. */
export const overview = (withLastHour, key) => call("/quorate/v1/cluster/overview", { withLastHour }, { key, store: "", signal: AbortSignal.timeout(SILENT_MS) });

export const lacksQuorum = ({ problems = [] }) => problems.some(({ code }) => ["NO_MAJORITY", "NO_LEADER", "LEADER_UNHEARD"].includes(code));

/** Fails unless this node answers. It is for keys that may not see the overview. */
async function ping() {
  const response = await fetch("/", { method: "HEAD", cache: "no-store", signal: AbortSignal.timeout(SILENT_MS) }).catch(() => undefined);
  if (!response?.ok) throw new CallError(0, "this node cannot be reached");
}

const STATES = {
  STATE_WAITING: "waiting",
  STATE_LEARNER: "learner",
  STATE_FOLLOWER: "follower",
  STATE_CANDIDATE: "candidate",
  STATE_LEADER: "leader",
  STATE_FAULTED: "faulted",
  STATE_REMOVED: "removed",
  STATE_FENCED: "fenced",
};

// A node that heard of the log longer ago than this does not know the committed index.
const HEARD_MS = 2000;
const heard = (ms) => ms !== undefined && number(ms) < HEARD_MS;

/** One observation of the cluster: `taken` in milliseconds of any steady clock. */
function digest(overview, taken) {
  const asked = overview.asked;
  const said = new Map([[asked.nodeId, asked]]);
  const failures = new Map();
  for (const report of overview.members ?? []) {
    if (report.status) said.set(report.nodeId, report.status);
    else failures.set(report.nodeId, report.failure);
  }
  const all = [...said.values()];
  const committed = Math.max(...all.map((one) => number(one.committedIndex)));
  const isCurrent = all.some((one) => heard(one.stateAgeMs) || (one.state === "STATE_LEADER" && heard(one.confirmedMs)));
  const leading = all.filter((one) => one.state === "STATE_LEADER");
  const leader = leading.sort((a, b) => number(b.term) - number(a.term))[0];
  const matched = new Map((leader?.members ?? []).map((one) => [one.nodeId, one.matchedIndex]));
  const labels = new Map(all.flatMap((one) => one.members ?? []).map((one) => [one.nodeId, one]));
  const awaited = (leader?.localReads?.awaited ?? []).map((one) => one.nodeId);
  const nodes = (asked.members ?? []).map((member) => {
    const own = said.get(member.nodeId);
    const known = labels.get(member.nodeId) ?? member;
    const state = own ? (STATES[own.state] ?? "unknown") : "no answer";
    const reached = own ? number(own.appliedIndex) : matched.get(member.nodeId);
    const local = own?.localReads;
    const snapshot = own?.incomingSnapshot;
    return {
      id: member.nodeId,
      voter: member.voter,
      client: member.clientAddress,
      peer: member.peerAddress,
      region: own?.region || known.region || own?.labels?.region || "",
      zone: own?.zone || known.zone || own?.labels?.zone || "",
      state,
      answers: Boolean(own) && state !== "faulted" && state !== "removed" && state !== "fenced",
      failure: failures.get(member.nodeId) ?? "",
      applied: own ? number(own.appliedIndex) : undefined,
      lag: reached === undefined || !isCurrent ? undefined : Math.max(0, committed - number(reached)),
      ageMs: own?.stateAgeMs === undefined ? undefined : number(own.stateAgeMs),
      snapshotShare: snapshot ? number(snapshot.bytes) / number(snapshot.totalBytes) : undefined,
      checks: own?.checksAnswered === undefined ? undefined : number(own.checksAnswered),
      writes: own?.writesCommitted === undefined ? undefined : number(own.writesCommitted),
      hasLease: local?.leaseMs !== undefined,
      lacksLease: local?.leaseMissingMs !== undefined,
      byLease: local && number(local.readsByLease),
      byIndex: local && number(local.readsByReadIndex),
      term: own ? number(own.term) : undefined,
      hour: own?.lastHour ?? [],
      events: own?.events ?? [],
      clients: own?.heaviestClients ?? [],
      hash: own?.stateHash ?? "",
      version: own?.version ?? "",
    };
  });
  // A leader that does not answer this node may lead all the same.
  const isLeaderless = asked.leaderId === "0" || (overview.problems ?? []).some((one) => one.code === "NO_LEADER");
  return {
    taken,
    asked: asked.nodeId,
    isMember: asked.state !== "STATE_WAITING",
    lineage: asked.lineage,
    term: Math.max(...all.map((one) => number(one.term))),
    leader: leader?.nodeId ?? (isLeaderless ? undefined : asked.leaderId),
    lacksQuorum: lacksQuorum(overview),
    committed,
    localRegions: (leader ?? asked).localReads?.regions ?? [],
    backups: (leader ?? asked).backups ?? [],
    awaited,
    nodes,
    quarrel: quarrel(nodes),
    problems: [...(overview.problems ?? []), ...(overview.notices ?? []).filter((it) => it.code !== "COPY_FOLLOWS")].toSorted(
      (a, b) => Number(Boolean(b.critical)) - Number(Boolean(a.critical)),
    ),
  };
}

/** Two nodes whose states differ at the same index. */
function quarrel(nodes) {
  for (const [at, one] of nodes.entries()) {
    const other = nodes.slice(at + 1).find((it) => one.hash && it.hash && it.applied === one.applied && it.hash !== one.hash);
    if (other) return { one: one.id, other: other.id, index: one.applied };
  }
  return undefined;
}

/** How much a counter grew each second; `undefined` if unknown, or if its node restarted. */
function perSecond(before, now, seconds) {
  return before === undefined || now === undefined || now < before || seconds <= 0 ? undefined : (now - before) / seconds;
}

/** A sequence of observations, and the changes between them. */
class History {
  static LENGTH = 90;
  commits = [];
  firstTerm = undefined;
  /** The last hour of each node, as it last told it: that of a silent node shows what happened before. */
  hours = new Map();
  /** The same for its events. */
  events = new Map();

  /** Adds an observation, and the values that need two of them. */
  add(look) {
    const before = this.last;
    const seconds = before ? (look.taken - before.taken) / 1000 : 0;
    const isSame = before && before.lineage === look.lineage;
    if (!isSame) {
      this.firstTerm = look.term;
      this.commits = [];
      this.hours.clear();
      this.events.clear();
    }
    for (const { id, events } of look.nodes) if (events.length > 0) this.events.set(id, events);
    this.hours = new Map(look.nodes.map(({ id, hour }) => [id, hour.length > 0 ? hour : (this.hours.get(id) ?? [])]));
    for (const node of look.nodes) {
      const then = isSame ? before.nodes.find((one) => one.id === node.id) : undefined;
      node.checkRate = perSecond(then?.checks, node.checks, seconds);
      node.writeRate = perSecond(then?.writes, node.writes, seconds);
      const local = node.byLease - then?.byLease;
      const all = local + node.byIndex - then?.byIndex;
      node.localShare = local >= 0 && all > 0 ? local / all : undefined;
    }
    const commitRate = isSame ? perSecond(before.committed, look.committed, seconds) : undefined;
    if (commitRate !== undefined) this.commits = [...this.commits, commitRate].slice(-History.LENGTH);
    look.commitRate = commitRate;
    look.elections = look.term - this.firstTerm;
    this.last = look;
    return look;
  }
}

/**
 * Polls this node every two seconds while the page is visible. Its state has the last `look` at the cluster, if the key may see
 * that, and the time `answeredAt`. With an `error`, the look is no longer current.
 */
export class Watcher {
  listeners = new Set();
  history = new History();
  state = undefined;
  stopped = false;
  hourAsked = performance.now();

  /** Begins with the overview `first`, if any. Calls `refused` when the key is rejected, or may no longer see the cluster. */
  constructor(first, refused) {
    this.refused = refused;
    this.take(first);
    this.timer = setTimeout(() => this.look(), BETWEEN_LOOKS);
  }

  /** Calls `listener` with the current and each new state; the returned function ends that. */
  watch = (listener) => {
    this.listeners.add(listener);
    listener(this.state);
    return () => this.listeners.delete(listener);
  };

  take(seen) {
    this.tell({ look: seen && this.history.add(digest(seen, performance.now())), history: this.history, answeredAt: Date.now() });
  }

  tell(state) {
    this.state = state;
    for (const listener of this.listeners) listener(state);
  }

  async look() {
    try {
      if (!document.hidden) {
        const withLastHour = performance.now() - this.hourAsked >= BETWEEN_HOURS;
        if (withLastHour) this.hourAsked = performance.now();
        const seen = await (this.state.look ? overview(withLastHour) : ping());
        if (!this.stopped) this.take(seen);
      }
    } catch (error) {
      if (this.stopped) return;
      if (error.isAboutKey || error.reason === "SCOPE_MISSING") return this.refused();
      this.tell({ ...this.state, error: error instanceof CallError ? error : new CallError(0, "no answer") });
    }
    if (!this.stopped) this.timer = setTimeout(() => this.look(), BETWEEN_LOOKS);
  }

  stop() {
    this.stopped = true;
    clearTimeout(this.timer);
  }
}
