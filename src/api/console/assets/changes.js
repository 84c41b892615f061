// The changes of the last hour, newest first, and new ones as they happen. A watch reads only forwards, so the hour is read in
// periods, the newest first and several at once: a large load in one period does not hold up the others.

import { inStore, stream } from "./api.js";
import { alarm, code, command, count, counted, h, morph, quiet } from "./dom.js";
import { askAt, definitions } from "./form.js";
import { remember } from "./link.js";
import { linked, qualifiers, relationshipText, searchText } from "./names.js";
import { author, authorText, timeText } from "./records.js";
import { LONGEST_GAP, operationOf, Operations, undoOf } from "./undo.js";
import { indexOf } from "./zookie.js";

const KEPT = 200;
/** A write with more updates is a bulk write. It is folded into one line, with a few of them as examples. */
const SHOWN_UPDATES = 20;
const EXAMPLES = 5;
/** The periods begin so many minutes ago. */
const MINUTES_AGO = [1, 2, 5, 10, 20, 40, 60];
/** A browser has six connections to a node. */
const READERS = 3;
const BETWEEN_DRAWS = 50;
const FIRST_PAUSE = 500;
const LONGEST_PAUSE = 10_000;
const KINDS = [
  "WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES",
  "WATCH_KIND_INCLUDE_SCHEMA_UPDATES",
  "WATCH_KIND_INCLUDE_CHECKPOINTS",
];

/** Asks for the record of each write, which then follows the metadata of its caller. */
const WITH_RECORDS = { "grpc-metadata-x-quorate-watch-records": "true" };

const OPERATIONS = { OPERATION_CREATE: "create", OPERATION_TOUCH: "touch", OPERATION_DELETE: "delete" };

/** The store's state at `time`, or its current state. Of a time that history lacks, the first state after it. */
async function stateAt(time, signal, tries = 3) {
  try {
    const { readAt } = await askAt(time ? { mode: "time", at: time } : {}, "/v1/schema/reflectschema", {}, { signal });
    return { token: readAt.token, index: Number(indexOf(readAt.token)), time: time ?? new Date().toISOString() };
  } catch (error) {
    const earliest = error.details?.earliest_time ?? error.details?.unknown_before;
    if (!earliest || tries === 1) throw error;
    return stateAt(earliest, signal, tries - 1);
  }
}

const ago = (minutes) => new Date(Date.now() - minutes * 60_000).toISOString();

const operationText = (operation) => OPERATIONS[operation] ?? "change";

/** The updates that concern a search: each of its words is in what a row shows of the update, or of the whole write. */
function matching(words, updates, { index, token, record, metadata, schemaUpdated }) {
  const shown = [record && [timeText(record.time), authorText(record)], metadata && `metadata ${JSON.stringify(metadata)}`, schemaUpdated && "new schema"];
  const ofWrite = shown.flat().filter(Boolean).join(" ").toLowerCase();
  // An index or a zookie counts only as a whole: short words occur in these by chance.
  const open = words.filter((word) => !ofWrite.includes(word) && word !== String(index) && word !== token?.toLowerCase());
  const matches = ({ operation, relationship }) => {
    const text = `${operationText(operation)} ${searchText(relationship)}`.toLowerCase();
    return open.every((word) => text.includes(word));
  };
  return { found: open.length === 0 ? updates : updates.filter(matches), isWhole: open.length === 0 };
}

/** Whether two writes share a line: those of one operation do, and bulk writes of one key and reason. */
function belongTogether(one, other) {
  const origin = ({ record, operation, metadata }) => JSON.stringify([record?.key, record?.actor, record?.reason, operation, operation && metadata]);
  return [one, other].every(({ operation, isBulk }) => operation || isBulk) && origin(one) === origin(other);
}

/** The lines for writes that are sorted by index. */
function fold(writes) {
  const lines = [];
  for (const write of writes) {
    const last = lines.at(-1);
    if (last && belongTogether(last[0], write)) last.push(write);
    else lines.push([write]);
  }
  return lines;
}

/** Reads the changes that match a search, and reconnects if a stream breaks. */
class Feed {
  writes = [];
  /** The index that the newest watch has reached, and the one at or below which changes no longer fit in the list. */
  upTo = 0;
  cutAt = 0;
  /** The time of the write at `cutAt`. */
  cutTime = 0;
  /** The periods of the hour, newest first, and the time from which on they have all writes. */
  periods = [];
  beginning = Infinity;
  operations = new Operations();
  isReading = true;
  /** Why streams are interrupted now. */
  errors = new Map();
  abort = new AbortController();

  /** Calls `changed` after each message, and `refused` when the key is no longer accepted. */
  constructor(search, changed, refused) {
    Object.assign(this, { words: search.toLowerCase().split(/\s+/).filter(Boolean), changed, refused });
    this.retry(() => this.begin());
  }

  /** Repeats `attempt` until it succeeds, or cannot. Its error stays until it has an answer. */
  async retry(attempt) {
    for (let pause = FIRST_PAUSE; !this.abort.signal.aborted; pause = Math.min(pause * 2, LONGEST_PAUSE)) {
      const succeeds = () => {
        pause = FIRST_PAUSE;
        this.errors.delete(attempt);
      };
      try {
        await attempt(succeeds);
        return succeeds();
      } catch (error) {
        if (this.abort.signal.aborted) return;
        if (error.isAboutKey) return this.refused(error.message);
        this.errors.set(attempt, error.http === 403 ? `This key cannot read changes: ${error.message}` : `Writes are missing, and new ones do not appear (${error.message}). Trying again.`);
        if (error.http === 403) return;
      } finally {
        this.changed();
      }
      await new Promise((wake) => setTimeout(wake, pause));
    }
  }

  /** Finds the periods, and has them read. If history is refused, new changes may still be readable. */
  async begin() {
    const { signal } = this.abort;
    const refusal = (error) => {
      if (error.isAboutKey || !error.isRefusal) throw error;
      return { error, index: 0, time: ago(0) };
    };
    // How values of attributes are shown and found depends on the schema.
    await definitions(signal).catch(refusal);
    const times = MINUTES_AGO.map(ago);
    // The node refuses a time in its future, which a browser with a wrong clock may name.
    const states = await Promise.all(times.map((time) => stateAt(time, signal).catch(refusal)));
    const [past, now] = [states.at(-1), await stateAt(undefined, signal).catch(refusal)];
    this.whyShort = past.error ? `History cannot be read: ${past.error.message}` : past.time !== times.at(-1) && "History does not reach back a whole hour.";
    Object.assign(this, { upTo: now.index, since: (past.error ? now : past).time });
    let newer = now;
    for (const state of past.error ? [] : states.filter(({ error }) => !error)) {
      if (state.index < newer.index) this.periods.push({ token: state.token, index: state.index, end: newer.index, endTime: Date.parse(newer.time) });
      if (state.index <= newer.index) newer = state;
    }
    // Writes from before the beginning of history cannot be undone anyway.
    this.beginning = this.whyShort && !past.error ? 0 : Date.parse(this.since);
    this.follow({ token: now.token, index: now.index, end: Infinity, endTime: Infinity });
    const waiting = [...this.periods];
    const reader = async () => {
      while (waiting.length > 0) await this.follow(waiting.shift());
    };
    Promise.all(Array.from({ length: READERS }, reader)).then(() => {
      this.isReading = false;
      this.changed();
    });
  }

  /** Reads the changes after `period.token`, up to the index `period.end`. */
  follow(period) {
    // A period just before the oldest line may have the first write of an operation.
    const isOver = () => period.index >= period.end || period.endTime < this.cutTime - LONGEST_GAP;
    return this.retry(async (succeeds) => {
      if (isOver()) return;
      const start = period.token ? { optionalStartCursor: { token: period.token } } : {};
      try {
        for await (const message of stream("/v1/watch", { ...start, optionalUpdateKinds: KINDS }, { signal: this.abort.signal, headers: WITH_RECORDS })) {
          succeeds();
          this.take(period, message);
          if (isOver()) return;
        }
      } catch (error) {
        if (error.http !== 400 || !period.token) throw error;
        // The history has expired meanwhile.
        this.writes.push({ index: period.index + 0.5, gap: "The node could not continue the stream. Changes are missing here." });
        if (period.end < Infinity) return;
        Object.assign(this, { periods: [], beginning: Date.now() });
        period.token = undefined;
      }
      throw new Error("the stream has ended");
    });
  }

  take(period, { changesThrough, schemaUpdated, updates = [], fullRevisionMetadata, optionalTransactionMetadata: metadata }) {
    const token = (period.token = changesThrough?.token ?? period.token);
    const index = (period.index = Number(indexOf(token) ?? period.index));
    if (period.end === Infinity) this.upTo = index;
    const record = fullRevisionMetadata?.[1];
    const operation = updates.length > 0 ? operationOf(record) : undefined;
    if (operation && index <= period.end) this.operations.add({ operation, index, token, record });
    const { found, isWhole } = matching(this.words, updates, { index, token, record, metadata, schemaUpdated });
    const [schema, isBulk] = [schemaUpdated && isWhole, found.length > SHOWN_UPDATES];
    if ((schema || found.length > 0) && index <= period.end && index > this.cutAt) {
      const deleted = found.filter(({ operation }) => operation === "OPERATION_DELETE").length;
      const counts = { all: updates.length, found: found.length, deleted };
      this.writes.push({ index, token, record, operation, schema, metadata, isBulk, counts, updates: isBulk ? found.slice(0, EXAMPLES) : found });
    }
    this.changed();
  }

  /** The newest lines. Forgets the others. */
  lines() {
    const lines = fold(this.writes.sort((a, b) => b.index - a.index));
    const cut = lines[KEPT]?.[0];
    if (cut) [this.cutAt, this.cutTime] = [cut.index, Date.parse(cut.record?.time) || this.cutTime];
    this.writes = lines.slice(0, KEPT).flat();
    return lines.slice(0, KEPT);
  }

  /** The operation of a write, if its first write is known. */
  wholeOperation({ operation }) {
    return this.operations.whole(operation, this.periods.find(({ index, end }) => index < end)?.endTime ?? this.beginning);
  }
}

function update({ operation, relationship }) {
  const word = operationText(operation);
  return h("li", { class: word }, h("span", { class: `badge op ${word}` }, word), linked(relationshipText(relationship)), qualifiers(relationship));
}

const total = (writes, name) => writes.reduce((sum, { counts }) => sum + counts[name], 0);

/** Many updates as one line, which opens to a few of the newest. */
function folded(writes) {
  const [found, deleted] = [total(writes, "found"), total(writes, "deleted")];
  const examples = writes.slice(0, EXAMPLES).flatMap(({ updates }) => updates).slice(0, EXAMPLES);
  const part = (word, number, what) => number > 0 && [h("span", { class: `badge op ${word}` }, word), ` ${count(number)} ${what} `];
  const several = writes.length > 1 && quiet("span", `in ${counted(writes.length, "write")}, from index ${writes.at(-1).index}`);
  const line = h("summary", {}, part("touch", found - deleted, "written"), part("delete", deleted, "deleted"), several);
  return h("details", { class: "bulk" }, line, h("ul", {}, examples.map(update), quiet("li", `and ${count(found - EXAMPLES)} more; the search finds each`)));
}

function row(writes, operation) {
  const [{ gap, index, record, schema, updates, metadata }] = writes;
  if (gap) return h("li", { class: "change gap" }, gap);
  const listed = () => h("ul", {}, schema && h("li", {}, h("span", { class: "badge op schema" }, "schema"), "new schema"), writes.flatMap((it) => it.updates).map(update));
  return h(
    "li",
    { class: "change", "data-index": index },
    h("header", {}, h("span", { class: "index" }, index), record && h("time", { datetime: record.time }, timeText(record.time))),
    total(writes, "found") > SHOWN_UPDATES ? folded(writes) : listed(),
    h("p", { class: "quiet record" }, record ? author(record) : "The time and key of this write were not recorded."),
    metadata && quiet("p", "metadata ", code(JSON.stringify(metadata))),
    updates.length > 0 && undoOf(writes, operation),
  );
}

/** Says which changes the list has. */
function summary({ errors, isReading, since, whyShort, cutAt, writes, words, upTo }, { look, error }) {
  if (errors.size > 0) return alarm([...errors.values()][0]);
  // The stream from a frozen or isolated node may stay open.
  if (error || look?.lacksQuorum) return alarm("Writes may be missing, and new ones do not appear.");
  const lead = (...text) => h("p", { class: "lead" }, text);
  if (isReading) return lead("Reading the last hour. Writes may still be missing…");
  const kind = words.length > 0 ? "matching writes" : "writes";
  const shown = cutAt > 0 ? [`The newest ${KEPT} lines. Search, or list all: `, command(inStore(`watch --at ${since}`)), "."] : `${writes.length > 0 ? "All" : "No"} ${kind} since ${timeText(since)}.`;
  return [lead(shown, " New writes appear live", upTo > 0 && ` (now at index ${upTo})`, "."), whyShort && cutAt === 0 && h("p", { class: "notice short" }, whyShort)];
}

/** The page. */
export function changesPage(root, { leave, values, watch }) {
  const [state, list] = [h("div", { role: "status" }), h("ol", { class: "changes" })];
  const search = h("input", { id: "search", type: "search", value: values.search, autocomplete: "off", autocapitalize: "none", spellcheck: "false" });
  let [feed, node, rows, waiting] = [undefined, undefined, new Map(), false];
  const draw = () => {
    waiting = false;
    const lines = feed.lines().map((writes) => [writes, feed.wholeOperation(writes[0])]);
    const named = lines.map(([writes, operation]) => [`${writes[0].index}/${writes.length}/${operation?.writes}`, () => row(writes, operation)]);
    morph(state, h("div", { role: "status" }, summary(feed, node)));
    // A row neither changes nor moves, so that a new write cannot replace the undo command that somebody has selected.
    const wanted = new Map(named.map(([name, create]) => [name, rows.get(name) ?? create()]));
    for (const [name, element] of rows) if (!wanted.has(name)) element.remove();
    [...wanted.values()].forEach((element, at) => list.children[at] === element || list.insertBefore(element, list.children[at] ?? null));
    rows = wanted;
  };
  // Draws once for many messages.
  const changed = () => {
    if (!waiting) setTimeout(draw, BETWEEN_DRAWS);
    waiting = true;
  };
  const read = () => {
    feed?.abort.abort();
    feed = new Feed(search.value, changed, leave);
    draw();
  };
  const submit = (event) => {
    event.preventDefault();
    remember({ search: search.value.trim() });
    read();
  };
  const form = h("form", { class: "tools", role: "search", onsubmit: submit }, h("label", { for: "search" }, "Words in a change"), search, h("button", { type: "submit" }, "Search"));
  root.append(h("h1", {}, "Changes"), form, state, list);
  const unwatch = watch((state) => {
    node = state;
    changed();
  });
  read();
  return () => {
    unwatch();
    feed.abort.abort();
  };
}
