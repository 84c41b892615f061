// The page Stores: the connectors and suspensions of this store, and the list of stores. Each list is read, and fails, by itself.

import { call, TIMEOUT_MS } from "./api.js";
import { alarm, code, count, fillWith, h, number, quiet, span, wideTable } from "./dom.js";
import { linkTo } from "./link.js";
import { objectLink, objectText } from "./names.js";
import { BATCH, nothing, paged } from "./pager.js";
import { timeText } from "./records.js";

const PHASES = {
  RECONCILE_PHASE_NONE: "following",
  RECONCILE_PHASE_DUE: "to be read",
  RECONCILE_PHASE_SENDING: "reading",
  RECONCILE_PHASE_SWEEPING: "removing rows",
};

const tag = (tone, text) => h("span", { class: `tag ${tone}` }, text);
const wrapping = (...children) => h("div", { class: "wraps" }, children);
const row = (name, ...cells) => h("tr", {}, h("th", { scope: "row" }, name), cells.map((cell) => h("td", {}, cell)));
const ask = (path, body = {}) => call(`/quorate/v1/${path}`, body, { signal: AbortSignal.timeout(TIMEOUT_MS) });

/** The status as `quorate connect sources list` words it. */
function statusOf({ progress, held, holder, removing, findings, phase }) {
  if (progress?.trouble) return "in trouble";
  if (removing) return "removing";
  if (!held) return holder ? "silent" : "stopped";
  return findings?.incomplete ? "incomplete" : (PHASES[phase] ?? "unknown");
}

function sourceRow(source) {
  const { name, relations, progress, heardAt, counts, maxSilenceMs, unavailable } = source;
  const status = statusOf(source);
  const failed = number(counts?.dead);
  return row(
    name,
    [tag(status === "following" ? "" : "open", status), unavailable && h("div", {}, tag("no", "queries fail")), progress?.trouble && wrapping(progress.trouble)],
    number(maxSilenceMs) > 0 ? [span(number(maxSilenceMs)), unavailable && ", exceeded"] : "none",
    heardAt ? timeText(heardAt) : "never",
    [`${count(number(counts?.applied))} applied, ${count(number(counts?.parked))} waiting, `, failed > 0 ? tag("no", `${count(failed)} failed`) : "0 failed"],
    relations.map(({ objectType, relation }) => h("div", {}, code(`${objectType}#${relation}`))),
  );
}

async function sourcesList() {
  const { sources } = await ask("sources/list");
  const draw = (shown) => wideTable("Connectors", ["Source", "Status", "Maximum silence", "Last report", "Rows", "Relations"], shown.map(sourceRow));
  const list = await paged({ name: "sources-page", read: () => ({ rows: sources }), draw, none: () => nothing("This key sees no connector in this store.") });
  const unapplied = ({ name }) => section(undefined, ["Rows of ", code(name), " that are not applied"], rowsList(name));
  return [list, sources.filter(({ counts }) => number(counts?.dead) + number(counts?.parked) > 0).map(unapplied)];
}

/** The rows of a source that have failed or wait. */
function rowsList(source) {
  const draw = ({ table, key, reason, since }) => row(code(table), wrapping(code(key)), wrapping(h("bdi", {}, reason)), since ? timeText(since) : "–");
  return paged({
    name: `rows-page-${source}`,
    read: (cursor) => ask("sources/rows", { source, onlyUnapplied: true, limit: BATCH, cursor }).then(({ rows, cursor: next }) => ({ rows, next })),
    draw: (rows) => wideTable(`Rows of ${source}`, ["Table", "Key", "Reason", "Since"], rows.map(draw)),
    none: () => nothing("None."),
  });
}

function suspensionsList() {
  const draw = ({ subject, store, since, until, key, actor, origin, reason }) =>
    row(objectLink(objectText(subject)), store || "all stores", timeText(since), until ? timeText(until) : "no end", [key || "not shown", actor && [" for ", h("bdi", {}, actor)], origin && ` for ${origin}`], wrapping(h("bdi", {}, reason || "not shown")));
  return paged({
    name: "suspensions-page",
    read: (pageToken) => ask("subjects/suspensions", { pageToken }).then(({ suspensions, nextPageToken }) => ({ rows: suspensions, next: nextPageToken })),
    draw: (rows) => wideTable("Suspensions", ["Subject", "Applies to", "Since", "Until", "Key", "Reason"], rows.map(draw)),
    none: () => nothing("Nobody is suspended in this store."),
  });
}

function storeRow({ name, displayName, id, language, relationships, relationshipLimit: limit, onlyWriter }) {
  return row(
    [h("a", { href: linkTo("schema", { store: name }) }, displayName ? wrapping(h("bdi", {}, displayName)) : name), displayName && quiet("div", name)],
    onlyWriter === undefined ? "accepted" : [tag("open", "read-only"), ` except for the key ${onlyWriter}`],
    [relationships === undefined ? "not counted yet" : count(number(relationships)), limit !== undefined && ` of at most ${count(number(limit))}`],
    language,
    code(id),
  );
}

async function storesList() {
  const draw = (stores) => wideTable("Stores", ["Store", "Writes", "Relationships", "Language", "Id"], stores.map(storeRow));
  const read = (after) => ask("stores/list", { limit: BATCH, after }).then(({ stores }) => ({ rows: stores, next: stores[BATCH - 1]?.name }));
  try {
    return await paged({ name: "stores-page", read, draw, none: () => nothing("None.") });
  } catch (error) {
    // A key that is bound to stores may not list them, but may read its own.
    if (error.http !== 403) throw error;
    return [draw([(await ask("stores/get")).store]), quiet("p", "This key may not list other stores. Open those that it is bound to by name.")];
  }
}

/** A list that could not be read says why: it must not look empty. */
function section(id, title, list) {
  const body = h("div", {}, quiet("p", "Reading…"));
  const refusal = ({ http, message }) => (http === 403 ? h("p", { class: "notice warn" }, `This key may not read this list: ${message}`) : alarm(`This list could not be read: ${message}`));
  list.catch(refusal).then((shown) => fillWith(body, shown));
  return h("section", { id }, h("h2", {}, title), body);
}

/** The form that opens another store. */
export function storeForm() {
  const name = h("input", { id: "other-store", autocomplete: "off", autocapitalize: "none", spellcheck: "false", required: true });
  const submit = (event) => {
    event.preventDefault();
    location.hash = linkTo("schema", { store: name.value.trim() });
  };
  return h("form", { class: "tools", onsubmit: submit }, h("label", { for: "other-store" }, "Name or id of a store"), name, h("button", { type: "submit" }, "Open"));
}

/** The page. */
export function storesPage(root, { store }) {
  const shownName = () => code(h("bdi", {}, store.displayName || store.name));
  root.append(
    h("h1", {}, "Stores"),
    h("p", { class: "lead" }, `Each store has its own schema, relationships, connectors and suspensions. As of ${timeText(Date.now())}.`),
    storeForm(),
    section("sources", ["Connectors of ", shownName()], sourcesList()),
    section("suspensions", ["Suspensions in ", shownName()], suspensionsList()),
    section("stores", "Stores", storesList()),
  );
}
