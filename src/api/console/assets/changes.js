// The changes of the last hour, and then new ones as they happen: one watch that begins in history.

import { keyring, stream } from "./api.js";
import { alarm, code, count, h, morph, quiet } from "./dom.js";
import { askAt, definitions } from "./form.js";
import { linked, qualifiers, relationshipText } from "./names.js";
import { author, timeText } from "./records.js";
import { indexOf } from "./zookie.js";

const KEPT = 200;
const SHOWN_UPDATES = 50;
/** The watch begins so many minutes ago. After `MAX_READ` updates from history, it skips ahead to the next of these times. */
const MINUTES_AGO = [60, 10, 1, 0];
const MAX_READ = 5000;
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

/** Follows the changes, and reconnects if the stream breaks. Keeps the last ones, newest first. */
class Tail {
  changes = [];
  /** The index up to which the watch has come, and the index at which history ends. */
  upTo = 0;
  head = Infinity;
  /** The updates read from history since the last skip. */
  read = 0;
  abort = new AbortController();

  /** Calls `changed` after each message, and `refused` when the key is no longer accepted. */
  constructor(changed, refused) {
    Object.assign(this, { changed, refused });
    this.follow();
  }

  get isLive() {
    return this.upTo >= this.head;
  }

  async follow() {
    const { signal } = this.abort;
    let pause = FIRST_PAUSE;
    while (!signal.aborted) {
      try {
        if (!this.since) await this.begin(signal);
        if (this.read > MAX_READ) await this.skip(signal);
        this.error = undefined;
        this.changed();
        const start = this.token ? { optionalStartCursor: { token: this.token } } : {};
        for await (const message of stream("/v1/watch", { ...start, optionalUpdateKinds: KINDS }, { signal, headers: WITH_RECORDS })) {
          pause = FIRST_PAUSE;
          this.take(message);
          if (this.read > MAX_READ) break;
        }
      } catch (error) {
        if (signal.aborted) return;
        if (error.isAboutKey) return this.refused(error.message);
        this.error = error.http === 403 ? `This key cannot read changes: ${error.message}` : `Interrupted (${error.message}); trying again.`;
        if (error.http === 400 && this.token) {
          // The history has expired meanwhile: missed changes are lost.
          Object.assign(this, { token: undefined, upTo: 0, head: 0 });
          this.keep({ gap: `The node could not continue the stream. Changes are missing here, up to ${timeText(Date.now())}.` });
        }
        this.changed();
        if (error.http === 403) return;
      }
      await new Promise((wake) => setTimeout(wake, pause));
      pause = Math.min(pause * 2, LONGEST_PAUSE);
    }
  }

  /** Finds the state to begin at. If history is refused, new changes may still be readable. */
  async begin(signal) {
    const refusal = (error) => {
      if (error.isAboutKey || ![400, 403, 404].includes(error.http)) throw error;
      return { error, index: 0, time: ago(0) };
    };
    const wanted = ago(MINUTES_AGO[0]);
    const past = await stateAt(wanted, signal).catch(refusal);
    const now = await stateAt(undefined, signal).catch(refusal);
    const { token, index, time } = past.error ? now : past;
    Object.assign(this, { token, upTo: index, head: now.index, since: time });
    this.whyShort = past.error ? `History cannot be read: ${past.error.message}` : time !== wanted && "History does not reach back a whole hour.";
  }

  /** Leaves out a busy part of history, and marks the gap. */
  async skip(signal) {
    for (const minutes of MINUTES_AGO.slice(1)) {
      // The node refuses a time in its future, which a browser with a wrong clock may name.
      const state = await (minutes > 0 ? stateAt(ago(minutes), signal).catch(() => undefined) : stateAt(undefined, signal));
      if (!(state?.index > this.upTo)) continue;
      this.keep({ gap: `Too many changes: those from here to ${timeText(state.time)} were skipped. To list them: `, command: `watch --records --zookie ${this.token}` });
      Object.assign(this, { token: state.token, upTo: state.index });
      break;
    }
    this.read = 0;
  }

  keep(change) {
    this.changes.unshift(change);
    if (this.changes.splice(KEPT).length > 0) this.isCut = true;
  }

  take({ changesThrough, schemaUpdated: schema, updates = [], fullRevisionMetadata, optionalTransactionMetadata: metadata }) {
    this.token = changesThrough?.token ?? this.token;
    this.upTo = Number(indexOf(this.token) ?? this.upTo);
    if (schema || updates.length > 0) {
      const [record, more] = [fullRevisionMetadata?.[1], updates.length - SHOWN_UPDATES];
      this.keep({ index: this.upTo, token: this.token, record, schema, updates: updates.slice(0, SHOWN_UPDATES), more, metadata });
    }
    this.read = this.isLive ? 0 : this.read + updates.length;
    this.changed();
  }
}

/** A command for this store. One click selects all of it. */
const command = (words) => h("code", { class: "command" }, `quorate ${words}${keyring.store() && ` --store ${keyring.store()}`}`);

function update({ operation, relationship }) {
  const word = OPERATIONS[operation] ?? "change";
  return h("li", { class: word }, h("span", { class: `badge op ${word}` }, word), linked(relationshipText(relationship)), qualifiers(relationship));
}

function row(change) {
  if (change.gap) return h("li", { class: "change gap" }, change.gap, change.command && command(change.command));
  const { index, token, record, schema, updates, more, metadata } = change;
  return h(
    "li",
    { class: "change", "data-index": index },
    h("header", {}, h("span", { class: "index" }, index), record && h("time", { datetime: record.time }, timeText(record.time))),
    h("ul", {}, schema && h("li", {}, h("span", { class: "badge op schema" }, "schema"), "new schema"), updates.map(update), more > 0 && quiet("li", `and ${count(more)} more`)),
    h("p", { class: "quiet record" }, record ? author(record) : "The time and key of this write were not recorded."),
    metadata && quiet("p", "metadata ", code(JSON.stringify(metadata))),
    updates.length > 0 && h("p", { class: "quiet small undo" }, "To undo: ", command(`relationship undo ${token}`)),
  );
}

/** Says which changes the list has. */
function summary({ error, isLive, since, whyShort, isCut, changes, upTo }) {
  if (error) return alarm(error);
  const lead = (...text) => h("p", { class: "lead" }, text);
  if (!isLive) return lead("Reading the last hour…");
  const shown = isCut ? [`The newest ${KEPT} writes. To list the whole hour: `, command("watch --at 1h"), "."] : `${changes.length > 0 ? "Writes" : "No writes"} since ${timeText(since)}.`;
  return [lead(shown, " New writes appear live", upTo > 0 && ` (now at index ${upTo})`, "."), whyShort && !isCut && h("p", { class: "notice short" }, whyShort)];
}

/** The page. */
export function changesPage(root, { leave }) {
  const state = h("div", { role: "status" });
  const list = h("ol", { class: "changes" });
  root.append(h("h1", {}, "Changes"), state, list);
  // How values of attributes are shown depends on the schema.
  const known = definitions();
  let waiting = false;
  const draw = () => {
    waiting = false;
    morph(state, h("div", { role: "status" }, summary(tail)));
    if (!tail.isLive && !tail.error) return;
    // A row never changes, so that a new write cannot replace the undo command that somebody has selected.
    list.prepend(...tail.changes.filter((change) => !change.row).map((change) => (change.row = row(change))));
    while (list.children.length > KEPT) list.lastChild.remove();
  };
  // Draws once for many messages.
  const changed = () => {
    if (!waiting) known.then(() => requestAnimationFrame(draw));
    waiting = true;
  };
  const tail = new Tail(changed, leave);
  draw();
  return () => tail.abort.abort();
}
