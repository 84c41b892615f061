// A list in pages. Cursors keep all pages at the state of the first. The address holds the number of the page, and no cursor: so
// a link reads the current state, from its first row up to that page.

import { count, fillWith, h } from "./dom.js";
import { errorNotice } from "./form.js";
import { here, remember } from "./link.js";

const PAGE = 50;
/** The rows of one call. One more than whole pages tells whether another page follows. */
export const BATCH = 2 * PAGE + 1;

/** What stands in the place of an empty list. */
export const nothing = (text) => h("p", { class: "notice none", role: "status" }, text);

/** The answers of a stream that was limited to `BATCH`, as `read` gives them. */
export const batchOf = (rows) => ({ rows, next: rows[BATCH - 1]?.afterResultCursor });

/**
 * Reads up to the page that the address has as `name`, and gives the list. `read(cursor)` gives `{ rows, next }`, with the cursor
 * of further rows. `draw(rows)` gives the elements of a page, and `none()` those of an empty list. Lists of a query have
 * `state(row)`, the words for their state.
 */
export async function paged({ name, read, draw, state, none }) {
  const wanted = name ? Math.max(0, parseInt(here().values[name], 10) - 1) || 0 : 0;
  let { rows, next } = await read();
  /** Reads until it is known whether rows follow a page. Gives that page, or the last. */
  const reach = async (page) => {
    while (next && rows.length <= (page + 1) * PAGE) {
      const batch = await read(next);
      [rows, next] = [rows.concat(batch.rows), batch.next];
    }
    return Math.max(0, Math.min(page, Math.ceil(rows.length / PAGE) - 1));
  };
  let at = await reach(wanted);
  if (rows.length === 0) return none();

  const [where, body] = [h("span", { role: "status" }), h("div", {})];
  const show = (notice) => {
    const shown = rows.slice(at * PAGE, (at + 1) * PAGE);
    const last = at * PAGE + shown.length;
    const range = rows.length <= PAGE ? `${count(last)} total` : `${count(at * PAGE + 1)} to ${count(last)}${next ? "" : ` of ${count(rows.length)}`}`;
    fillWith(where, range, " ", state?.(rows[0]));
    buttons.forEach((it, place) => (it.ariaDisabled = String(place < 2 ? at === 0 : last === rows.length)));
    fillWith(body, notice, draw(shown));
  };
  const turn = async (button, to) => {
    if (button.ariaDisabled === "true" || body.ariaBusy) return;
    body.ariaBusy = "true";
    const notice = await reach(to).then((page) => void (at = page), errorNotice);
    body.ariaBusy = null;
    show(notice);
    if (name && body.isConnected) remember({ ...here().values, [name]: at > 0 && at + 1 });
  };
  // Not `disabled`: the button would lose the focus on the last page.
  const button = (label, to) => h("button", { type: "button", class: `quiet ${label.toLowerCase()}`, onclick: ({ target }) => turn(target, to()) }, label);
  const buttons = [button("First", () => 0), button("Previous", () => at - 1), button("Next", () => at + 1), button("Last", () => Infinity)];
  show();
  const turns = rows.length > PAGE && h("span", { class: "turn" }, buttons);
  return h("div", { class: state ? "paged list" : "paged" }, (state || turns) && h("header", {}, where, turns), body);
}
