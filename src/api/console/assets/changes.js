// The changes of the last hour, newest first, and new ones as they happen. A watch reads only forwards, so the hour is read in
// periods, the newest first and several at once: a large load in one period does not hold up the others.

import { keyring, stream } from "./api.js";
import { alarm, code, count, counted, h, morph, quiet } from "./dom.js";
import { askAt, definitions } from "./form.js";
import { remember } from "./link.js";
import { linked, qualifiers, relationshipText, searchText } from "./names.js";
import { author, authorText, timeText } from "./records.js";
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

/** The lines for writes that are sorted by index: neighbouring bulk writes of one key and reason share a line. */
function fold(writes) {
  const origin = ({ record }) => JSON.stringify([record?.key, record?.reason, record?.operation]);
  const lines = [];
  for (const write of writes) {
    const last = lines.at(-1);
    if (write.isBulk && last?.[0].isBulk && origin(last[0]) === origin(write)) last.push(write);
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
  isReading = true;
  /** Why streams are interrupted now. */
  errors = new Map();
  abort = new AbortController();

  /** Calls `changed` after each message, and `refused` when the key is no longer accepted. Begins once `schema` is read. */
  constructor(search, schema, changed, refused) {
    Object.assign(this, { words: search.toLowerCase().split(/\s+/).filter(Boolean), changed, refused });
    schema.then(() => this.retry(() => this.begin()));
  }

  /** Repeats `attempt` until it succeeds, or cannot. */
  async retry(attempt) {
    for (let pause = FIRST_PAUSE; !this.abort.signal.aborted; pause = Math.min(pause * 2, LONGEST_PAUSE)) {
      try {
        this.errors.delete(attempt);
        return await attempt(() => (pause = FIRST_PAUSE));
      } catch (error) {
        if (this.abort.signal.aborted) return;
        if (error.isAboutKey) return this.refused(error.message);
        this.errors.set(attempt, error.http === 403 ? `This key cannot read changes: ${error.message}` : `Interrupted (${error.message}); trying again.`);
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
      if (error.isAboutKey || ![400, 403, 404].includes(error.http)) throw error;
      return { error, index: 0, time: ago(0) };
    };
    const times = MINUTES_AGO.map(ago);
    // The node refuses a time in its future, which a browser with a wrong clock may name.
    const states = await Promise.all(times.map((time) => stateAt(time, signal).catch(refusal)));
    const [past, now] = [states.at(-1), await stateAt(undefined, signal).catch(refusal)];
    this.whyShort = past.error ? `History cannot be read: ${past.error.message}` : past.time !== times.at(-1) && "History does not reach back a whole hour.";
    Object.assign(this, { upTo: now.index, since: (past.error ? now : past).time });
    const periods = [];
    for (const { error, token, index } of past.error ? [] : states) {
      const end = periods.at(-1)?.from ?? now.index;
      if (!error && index < end) periods.push({ token, index, from: index, end });
    }
    this.follow({ token: now.token, index: now.index, end: Infinity });
    const reader = async () => {
      while (periods.length > 0) await this.follow(periods.shift());
    };
    Promise.all(Array.from({ length: READERS }, reader)).then(() => {
      this.isReading = false;
      this.changed();
    });
  }

  /** Reads the changes after `period.token`, up to the index `period.end`. */
  follow(period) {
    const isOver = () => period.index >= period.end || period.end <= this.cutAt;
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
    const { found, isWhole } = matching(this.words, updates, { index, token, record, metadata, schemaUpdated });
    const [schema, isBulk] = [schemaUpdated && isWhole, found.length > SHOWN_UPDATES];
    if ((schema || found.length > 0) && index <= period.end && index > this.cutAt) {
      const deleted = found.filter(({ operation }) => operation === "OPERATION_DELETE").length;
      const counts = { all: updates.length, found: found.length, deleted };
      this.writes.push({ index, token, record, schema, metadata, isBulk, counts, updates: isBulk ? found.slice(0, EXAMPLES) : found });
    }
    this.changed();
  }

  /** The newest lines. Forgets the others. */
  lines() {
    const lines = fold(this.writes.sort((a, b) => b.index - a.index));
    if (lines.length > KEPT) this.cutAt = lines[KEPT][0].index;
    this.writes = lines.slice(0, KEPT).flat();
    return lines.slice(0, KEPT);
  }
}

const selectAll = ({ target }) => getSelection().selectAllChildren(target);

/** A command for this store. A click or the Tab key selects all of it. */
const command = (words) => h("code", { class: "command", tabindex: 0, onfocus: selectAll }, `quorate ${words}${keyring.store() && ` --store ${keyring.store()}`}`);

function update({ operation, relationship }) {
  const word = operationText(operation);
  return h("li", { class: word }, h("span", { class: `badge op ${word}` }, word), linked(relationshipText(relationship)), qualifiers(relationship));
}

/** Bulk writes as one line, which opens to a few updates of the newest. */
function folded(writes) {
  const [found, deleted] = ["found", "deleted"].map((name) => writes.reduce((sum, { counts }) => sum + counts[name], 0));
  const part = (word, number, what) => number > 0 && [h("span", { class: `badge op ${word}` }, word), ` ${count(number)} ${what} `];
  const several = writes.length > 1 && quiet("span", `in ${counted(writes.length, "write")}, from index ${writes.at(-1).index}`);
  const line = h("summary", {}, part("touch", found - deleted, "written"), part("delete", deleted, "deleted"), several);
  return h("details", { class: "bulk" }, line, h("ul", {}, writes[0].updates.map(update), quiet("li", `and ${count(found - EXAMPLES)} more; the search finds each`)));
}

function row(writes) {
  const [{ gap, index, token, record, schema, updates, metadata, isBulk, counts }] = writes;
  if (gap) return h("li", { class: "change gap" }, gap);
  const what = writes.length > 1 ? " the last of these writes" : counts.found < counts.all ? ` all ${count(counts.all)} updates of this write` : "";
  return h(
    "li",
    { class: "change", "data-index": index },
    h("header", {}, h("span", { class: "index" }, index), record && h("time", { datetime: record.time }, timeText(record.time))),
    isBulk ? folded(writes) : h("ul", {}, schema && h("li", {}, h("span", { class: "badge op schema" }, "schema"), "new schema"), updates.map(update)),
    h("p", { class: "quiet record" }, record ? author(record) : "The time and key of this write were not recorded."),
    metadata && quiet("p", "metadata ", code(JSON.stringify(metadata))),
    updates.length > 0 && h("p", { class: "quiet small undo" }, `To undo${what}: `, command(`relationship undo ${token}`)),
  );
}

/** Says which changes the list has. */
function summary({ errors, isReading, since, whyShort, cutAt, writes, words, upTo }) {
  if (errors.size > 0) return alarm([...errors.values()][0]);
  const lead = (...text) => h("p", { class: "lead" }, text);
  if (isReading) return lead("Reading the last hour. Writes may still be missing…");
  const kind = words.length > 0 ? "matching writes" : "writes";
  const shown = cutAt > 0 ? [`The newest ${KEPT} lines. Search, or list the whole hour: `, command("watch --at 1h"), "."] : `${writes.length > 0 ? "All" : "No"} ${kind} since ${timeText(since)}.`;
  return [lead(shown, " New writes appear live", upTo > 0 && ` (now at index ${upTo})`, "."), whyShort && cutAt === 0 && h("p", { class: "notice short" }, whyShort)];
}

/** The page. */
export function changesPage(root, { leave, values }) {
  const [state, list] = [h("div", { role: "status" }), h("ol", { class: "changes" })];
  const search = h("input", { id: "search", type: "search", value: values.search, autocomplete: "off", autocapitalize: "none", spellcheck: "false" });
  // How values of attributes are shown and found depends on the schema.
  const known = definitions();
  let [feed, rows, waiting] = [undefined, new Map(), false];
  const draw = () => {
    waiting = false;
    const named = feed.lines().map((writes) => [`${writes[0].index}/${writes.length}`, writes]);
    morph(state, h("div", { role: "status" }, summary(feed)));
    // A row neither changes nor moves, so that a new write cannot replace the undo command that somebody has selected.
    const wanted = new Map(named.map(([name, writes]) => [name, rows.get(name) ?? row(writes)]));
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
    feed = new Feed(search.value, known, changed, leave);
    draw();
  };
  const submit = (event) => {
    event.preventDefault();
    remember({ search: search.value.trim() });
    read();
  };
  const form = h("form", { class: "tools", role: "search", onsubmit: submit }, h("label", { for: "search" }, "Words in a change"), search, h("button", { type: "submit" }, "Search"));
  root.append(h("h1", {}, "Changes"), form, state, list);
  read();
  return () => feed.abort.abort();
}
