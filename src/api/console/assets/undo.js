// The commands that undo the writes on the page of changes. The writes of an import or a large deletion form an operation, whose
// undo finds its first write by itself.

import { inStore } from "./api.js";
import { command, count, counted, fillWith, h } from "./dom.js";

/** The operation of all writes that a migration has copied, which do not belong together. */
const MIGRATED = "ffffffffffffffff";
const MAX_OPERATIONS = 10_000;
const OPEN_COMMANDS = 10;
const UPDATES_PER_WRITE = 1_000;

/** An operation is taken to begin with a write if it has none in so many milliseconds before. */
export const LONGEST_GAP = 60_000;

export const operationOf = (record) => (record?.operation && record.operation !== MIGRATED ? record.operation : undefined);

/** The operations of all writes that were read, whether the page shows them or not. */
export class Operations {
  /** By id, the most recently read last. */
  known = new Map();

  /** Adds a write, in any order. */
  add({ operation, index, record }) {
    const { first, writes = 0 } = this.known.get(operation) ?? {};
    this.known.delete(operation);
    this.known.set(operation, { first: first?.index < index ? first : { index, time: Date.parse(record.time) }, writes: writes + 1 });
    if (this.known.size > MAX_OPERATIONS) this.known.delete(this.known.keys().next().value);
  }

  /** An operation, unless it may have begun before the time `readSince`, from which on all writes were read. */
  whole(id, readSince) {
    const found = this.known.get(id);
    return found?.first.time - LONGEST_GAP >= readSince ? found : undefined;
  }
}

const undo = (words) => command(inStore(`relationship undo ${words}`));
const line = (label, words) => h("p", { class: "quiet small undo" }, `${label}: `, undo(words));

/** A command for each write. A load may have thousands, so they are drawn when they are opened. */
function commandsFor(writes) {
  const list = h("div", {});
  const draw = () => fillWith(list, writes.map(({ index, token }) => line(`Index ${index}`, token)));
  const label = h("summary", { class: "quiet small" }, `To undo these ${count(writes.length)} writes, newest first`);
  return h("details", { class: "undos", open: writes.length <= OPEN_COMMANDS, ontoggle: draw }, label, list);
}

/** How to undo a line of writes, of which the newest is first. `whole` is their operation, if its beginning is known. */
export function undoOf(writes, whole) {
  const [{ token, operation, counts }] = writes;
  if (operation && !whole) return line("This operation may have earlier writes. A preview names the command that undoes all of them", `${token} --dry-run`);
  // Without the zookie of a last write, the command also covers what a running operation still writes, and the filter that follows
  // a deletion's job. That filter changes nothing, but would count as a later revocation.
  if (whole && (whole.writes > 1 || counts.all > UPDATES_PER_WRITE)) return line(`To undo the whole operation, ${counted(whole.writes, "write")} from index ${whole.first.index}`, `--operation ${operation}`);
  if (writes.length > 1) return commandsFor(writes);
  return line(counts.found < counts.all ? `To undo all ${count(counts.all)} updates of this write` : "To undo", token);
}
