// The page of the cluster: its problems, who leads, who lags, and the last hour of each node.

import { code, count, h, morph, number, percent, quiet, quoted, rate, s, span, wideTable } from "./dom.js";
import { lastHour } from "./hour.js";
import { timeText } from "./records.js";
import { runbookLink } from "./runbook.js";

const WIDTH = 240;
const HEIGHT = 44;
const LATE_MS = 2000;
const SHOWN_EVENTS = 15;
const SHOWN_CLIENTS = 5;
/** Nodes see the same event within this time. */
const SAME_EVENT_MS = 10_000;

function tile(name, value, ...more) {
  return h("div", { class: "tile" }, h("span", { class: "label" }, name), h("span", { class: "figure" }, value), more);
}

/** The last minutes as a line. */
function sparkline(values) {
  const maxValue = Math.max(1, ...values);
  const step = WIDTH / Math.max(1, values.length - 1);
  const points = values.map((value, at) => `${(at * step).toFixed(1)},${(HEIGHT - 2 - (value / maxValue) * (HEIGHT - 6)).toFixed(1)}`);
  const attributes = { class: "spark", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" };
  if (values.length < 2) return s("svg", attributes);
  return s(
    "svg",
    attributes,
    s("polygon", { points: `0,${HEIGHT} ${points.join(" ")} ${WIDTH},${HEIGHT}` }),
    s("polyline", { points: points.join(" ") }),
  );
}

const sum = (values) => values.reduce((total, value) => total + (value ?? 0), 0);

function summary(look, history) {
  const { localRegions: regions, awaited } = look;
  const holders = awaited.length === 0 ? "no lease holder" : `node${awaited.length > 1 ? "s" : ""} ${awaited.join(", ")}`;
  const total = (name) => (look.nodes.some((node) => node[name] !== undefined) ? rate(sum(look.nodes.map((node) => node[name]))) : "–");
  const known = look.nodes.filter((node) => node.hash);
  const together = known.every((node) => node.applied === known[0]?.applied);
  const hash = look.quarrel
    ? tile("State", "differs", h("span", { class: "note bad" }, `nodes ${look.quarrel.one} and ${look.quarrel.other}`))
    : known.length > 1
      ? tile("State", "matching", h("span", { class: "note" }, together ? "hashes equal" : "none differs"))
      : tile("State", "–", h("span", { class: "note" }, "one node only"));
  return h(
    "section",
    { class: "tiles", "aria-label": "Figures" },
    h(
      "div",
      { class: "tile wide" },
      h("span", { class: "label" }, "Commits / s"),
      h("span", { class: "figure" }, look.commitRate === undefined ? "–" : rate(look.commitRate)),
      sparkline(history.commits),
    ),
    tile("Committed", count(look.committed)),
    tile("Checks / s", total("checkRate")),
    tile("Writes / s", total("writeRate")),
    tile("Leader changes", count(look.elections), h("span", { class: "note" }, "while you watch")),
    hash,
    (regions.length > 0 || awaited.length > 0) &&
      tile("Local reads", regions.join(", ") || "off", h("span", { class: "note wraps" }, `writes wait for ${holders}`)),
  );
}

const fact = (name, value, tone) => [h("dt", {}, name), h("dd", { class: tone }, value)];

function tone(node, look) {
  if (!node.answers) return "bad";
  if (look.quarrel && [look.quarrel.one, look.quarrel.other].includes(node.id)) return "bad";
  const hasProblem = look.problems.some((problem) => problem.nodeId === node.id);
  return hasProblem || node.ageMs > LATE_MS || node.state === "candidate" ? "warn" : "good";
}

function card(node, look) {
  const leads = node.id === look.leader && node.state === "leader";
  const said = (value, text) => (value === undefined ? "–" : text(value));
  const lag = said(node.lag, (lag) => (lag === 0 ? "none" : `${count(lag)} ${lag === 1 ? "entry" : "entries"}`));
  return h(
    "article",
    { class: `node ${tone(node, look)}${leads ? " leads" : ""}`, "data-node": node.id, "data-state": node.state },
    h(
      "header",
      {},
      h("h3", {}, `Node ${node.id}`),
      h("span", { class: "badge" }, node.state),
      !node.voter && node.state !== "learner" && h("span", { class: "badge plain" }, "no vote"),
      node.id === look.asked && h("span", { class: "badge plain", title: "This node serves the page" }, "this node"),
    ),
    !node.answers && h("p", { class: "why" }, node.failure ? sentence(node.failure) : "not a member"),
    h(
      "dl",
      {},
      fact("Applied", said(node.applied, count)),
      fact(node.answers ? "Lag" : "Log lag", lag, node.ageMs <= LATE_MS ? "" : "warn"),
      node.snapshotShare !== undefined && fact("Snapshot received", percent(node.snapshotShare), "warn"),
      fact("Staleness", said(node.ageMs, (age) => `≤ ${span(age)}`), node.ageMs > LATE_MS ? "warn" : ""),
      fact("Checks / s", said(node.checkRate, rate)),
      fact("Writes / s", said(node.writeRate, rate)),
      (node.hasLease || node.lacksLease) && [
        fact("Read lease", node.hasLease ? "held" : "none", node.lacksLease ? "warn" : ""),
        fact("Local reads", said(node.localShare, percent)),
      ],
    ),
    h("footer", {}, h("span", {}, node.client), h("span", {}, node.hash && `${node.hash.slice(0, 12)} · ${node.version}`)),
  );
}

/** The nodes, each region in a field of its own where they have any. */
function map(look) {
  const regions = [...new Set(look.nodes.map((node) => node.region))].sort();
  const field = (region) => {
    const here = look.nodes.filter((node) => node.region === region);
    const named = regions.length > 1 || region;
    const zones = [...new Set(here.map((node) => node.zone).filter(Boolean))];
    return h(
      "section",
      { class: named ? "region" : "" },
      h("h2", {}, named ? region || "no region" : "Nodes", named && zones.length > 0 && quiet("span", ` ${zones.join(", ")}`)),
      h("div", { class: "nodes" }, here.map((node) => card(node, look))),
    );
  };
  return h("div", { class: "regions" }, regions.map(field));
}

/** A message of a node as a sentence; commands in it stand between backticks. The number of a system error tells people nothing. */
const sentence = (text) => quoted(`${text[0].toUpperCase()}${text.slice(1)}`.replace(/ \(os error \d+\)/g, ""));

/** The list that the node has computed, which `quorate cluster status --check` fails for, too, and its notices. */
function problems({ problems: all }) {
  const row = ({ code: kind, warning, critical, message, runbook }) =>
    h(
      "li",
      { class: critical ? "bad" : "warn", "data-code": kind },
      h("span", { class: "what" }, sentence(message)),
      quiet("code", warning || kind),
      h("a", { href: runbookLink(runbook) }, "Runbook"),
    );
  const none = h("li", { class: "good" }, h("span", { class: "what" }, "No problems in nodes, connectors or backups. Outputs report only to Prometheus."), h("a", { href: runbookLink("") }, "Runbooks"));
  return h("ul", { class: "problems", "aria-label": "Problems" }, all.length > 0 ? all.map(row) : none);
}

/** The events of all nodes, newest first. Each counts from when the first node saw it; a term has only one election. */
function events(byNode) {
  const all = [...byNode.values()].flat().map((it) => ({ ...it, time: number(it.timeMs) })).sort((a, b) => a.time - b.time);
  const isSame = (one, later) => one.message === later.message && (one.kind === "ELECTION" || later.time - one.time < SAME_EVENT_MS);
  const distinct = [];
  for (const event of all) {
    // A cause that follows an election belongs to the next one.
    const since = event.kind === "ELECTION_CAUSE" ? distinct.findLastIndex(({ kind }) => kind === "ELECTION") + 1 : 0;
    if (!distinct.slice(since).some((earlier) => isSame(earlier, event))) distinct.push(event);
  }
  const row = ({ time, kind, message }) => h("li", { "data-kind": kind }, quiet("time", timeText(time)), h("span", {}, sentence(message)));
  return distinct.length > 0 && [h("h2", {}, "Recent events"), h("ol", { class: "events" }, distinct.slice(-SHOWN_EVENTS).reverse().map(row))];
}

/** The clients that used the most CPU time, and those that were refused most often, over all nodes that answer. */
export function heaviestClients(nodes) {
  const totals = new Map();
  for (const { store, key, cpuUs, refusals } of nodes.flatMap((node) => node.clients)) {
    const name = JSON.stringify([store, key]);
    const before = totals.get(name);
    totals.set(name, { store, key, cpuMs: sum([before?.cpuMs, number(cpuUs) / 1000]), refusals: sum([before?.refusals, number(refusals)]) });
  }
  const all = [...totals.values()].sort((a, b) => b.cpuMs - a.cpuMs);
  const refused = all.filter(({ refusals }) => refusals > 0).sort((a, b) => b.refusals - a.refusals).slice(0, SHOWN_CLIENTS);
  return all.filter((client, at) => at < SHOWN_CLIENTS || refused.includes(client));
}

function clients({ nodes }) {
  const shown = heaviestClients(nodes);
  const figure = (text) => h("td", { class: "number" }, text);
  const row = ({ store, key, cpuMs, refusals }) =>
    h("tr", {}, h("th", { scope: "row" }, store), h("td", {}, h("bdi", {}, key)), figure(span(cpuMs)), figure(count(refusals)));
  return shown.length > 0 && [
    h("h2", {}, "Heaviest clients"),
    quiet("p", "In the last minute, on the nodes that answer. For each node: ", code("quorate cluster clients")),
    wideTable("Heaviest clients", ["Store", "Key", "CPU time", "Refusals"], shown.map(row), ["CPU time", "Refusals"]),
  ];
}

function backupText({ place, index, lagMs, stopped }) {
  const lag = lagMs === undefined ? "has an unknown lag" : `is ${Math.round(lagMs / 1000)} s behind`;
  return ` The backup to ${place} ${stopped ? "is stopped" : Number(index) ? lag : "has no full backup yet"}.`;
}

function draw(look, history) {
  const leader = look.leader === undefined ? "no leader is known" : `node ${look.leader} leads`;
  const reporter = `node ${look.asked}${look.lacksQuorum ? ", which reaches no quorum" : ""}`;
  const lead = look.isMember ? `Term ${look.term}, ${leader}, as reported by ${reporter}.` : "This node is new: it has not joined a cluster yet.";
  return [h("p", { class: "lead" }, lead, look.backups.map(backupText)), problems(look), look.isMember && [summary(look, history), map(look)]];
}

/** The page; what `watch` gives it is drawn for as long as it is shown. Of a silent node, it keeps only what names its own time. */
export function clusterPage(root, { watch }) {
  const [body, hour, heaviest, recent] = [h("div", {}), lastHour(), h("section", {}), h("section", {})];
  root.append(body, recent, heaviest, hour.element);
  return watch(({ look, history, error, answeredAt }) => {
    const unknown = h("p", { class: "lead" }, `The state of the cluster is unknown. The events and charts end at ${timeText(answeredAt)}.`);
    morph(body, h("div", {}, h("h1", {}, "Cluster ", code(look.lineage)), error ? unknown : draw(look, history)));
    morph(recent, h("section", {}, events(history.events)));
    morph(heaviest, h("section", { id: "clients" }, !error && clients(look)));
    hour.element.hidden = !look.isMember;
    hour.show(history.hours, Boolean(error));
  });
}
