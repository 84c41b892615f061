// Changes as they happen: the tail of a watch, from the moment that the key was typed in.

import { call, stream } from "./api.js";
import { code, h, morph, quiet } from "./dom.js";
import { definitions } from "./form.js";
import { linked, qualifiers, relationshipText } from "./names.js";
import { author, timeText } from "./records.js";
import { indexOf } from "./zookie.js";

const KEPT = 200;
const SHOWN_UPDATES = 50;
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

/** Follows the changes, and reconnects if the stream breaks. Keeps the last ones. */
export class Tail {
  changes = [];
  listeners = new Set();
  words = "connecting";
  upTo = undefined;
  abort = new AbortController();

  /** Calls `refused` when the key is no longer accepted. */
  constructor(refused) {
    this.refused = refused;
    this.follow();
  }

  watch(listener) {
    this.listeners.add(listener);
    listener(this);
    return () => this.listeners.delete(listener);
  }

  tell(words = this.words) {
    this.words = words;
    for (const listener of this.listeners) listener(this);
  }

  stop() {
    this.abort.abort();
  }

  async follow() {
    const { signal } = this.abort;
    let pause = FIRST_PAUSE;
    while (!signal.aborted) {
      try {
        this.token ??= await this.beginning();
        this.tell("live");
        const start = this.token ? { optionalStartCursor: { token: this.token } } : {};
        for await (const message of stream("/v1/watch", { ...start, optionalUpdateKinds: KINDS }, { signal, headers: WITH_RECORDS })) {
          pause = FIRST_PAUSE;
          this.take(message);
        }
      } catch (error) {
        if (signal.aborted) return;
        if (error.isAboutKey) return this.refused(error.message);
        if (error.http === 403) return this.tell(error.message);
        if (error.http === 400) {
          // The history has expired meanwhile: missed changes are lost.
          this.token = undefined;
          this.changes.unshift({ gap: true, at: new Date() });
        }
        this.tell(`interrupted (${error.message}); trying again`);
      }
      await new Promise((wake) => setTimeout(wake, pause));
      pause = Math.min(pause * 2, LONGEST_PAUSE);
    }
  }

  /** The state at the beginning, so that no change before the first message is missed. */
  async beginning() {
    try {
      return (await call("/v1/schema/read", {}, { signal: this.abort.signal })).readAt?.token;
    } catch (error) {
      // Where there is no schema yet, there is no relationship either.
      if (error.http === 404) return undefined;
      throw error;
    }
  }

  take(message) {
    this.token = message.changesThrough?.token ?? this.token;
    this.upTo = indexOf(this.token) ?? this.upTo;
    if (message.schemaUpdated || message.updates?.length > 0) {
      const record = message.fullRevisionMetadata?.[1];
      const change = {
        index: this.upTo,
        at: record ? new Date(record.time) : new Date(),
        record,
        schema: Boolean(message.schemaUpdated),
        updates: message.updates ?? [],
        metadata: message.optionalTransactionMetadata,
      };
      this.changes = [change, ...this.changes].slice(0, KEPT);
    }
    this.tell("live");
  }
}

function update({ operation, relationship }) {
  const word = OPERATIONS[operation] ?? "change";
  return h("li", { class: word }, h("span", { class: `badge op ${word}` }, word), linked(relationshipText(relationship)), qualifiers(relationship));
}

function row(change) {
  const time = timeText(change.at);
  if (change.gap) return h("li", { class: "change gap" }, `${time}: the stream was interrupted, and the node could not continue from there. Changes in between are not shown.`);
  const more = change.updates.length - SHOWN_UPDATES;
  return h(
    "li",
    { class: "change", "data-index": change.index },
    h("header", {}, h("span", { class: "index" }, change.index ?? "?"), h("time", { datetime: change.at.toISOString() }, time)),
    h(
      "ul",
      {},
      change.schema && h("li", {}, h("span", { class: "badge op schema" }, "schema"), "new schema"),
      change.updates.slice(0, SHOWN_UPDATES).map(update),
      more > 0 && quiet("li", `and ${more} more`),
    ),
    change.record && h("p", { class: "quiet record" }, author(change.record)),
    change.metadata && quiet("p", "metadata ", code(JSON.stringify(change.metadata))),
  );
}

/** The page. */
export function changesPage(root, { tail }) {
  const state = h("p", { class: "lead", role: "status" });
  const list = h("ol", { class: "changes" });
  root.append(h("h1", {}, "Changes"), state, list);
  let waiting = false;
  const draw = () => {
    waiting = false;
    const upTo = tail.upTo === undefined ? "" : `, complete up to index ${tail.upTo}`;
    morph(state, h("p", { class: "lead", role: "status" }, `${tail.words}${upTo}`));
    const rows = tail.changes.map(row);
    const none = quiet("li", "No changes since you opened this page. Writes on any node appear here.");
    morph(list, h("ol", { class: "changes" }, rows.length > 0 ? rows : none));
  };
  // How values of attributes are shown depends on the schema.
  definitions().then(draw);
  // Draws once for many messages.
  return tail.watch(() => {
    if (!waiting) requestAnimationFrame(draw);
    waiting = true;
  });
}
