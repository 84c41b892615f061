// A list in pages. Cursors keep all pages at the state of the first.

import { count, fillWith, h } from "./dom.js";
import { errorNotice } from "./form.js";

const PAGE = 50;

/** What stands in the place of an empty list. */
export const nothing = (text) => h("p", { class: "notice none", role: "status" }, text);

/**
 * Reads the first page, and gives the list. `read(body, maxAnswers)` gives the answers for a limit and a cursor, `draw(answers)`
 * their elements, `state(answer)` the words for their state; `none()` what is shown if there are none.
 */
export async function paged({ read, draw, state, none }) {
  // One more than a page tells whether another follows.
  const load = (cursor) => read({ optionalLimit: PAGE + 1, optionalCursor: cursor }, PAGE + 1);
  const pages = [await load()];
  if (pages[0].length === 0) return none();
  const [where, body] = [h("span", { role: "status" }), h("div", {})];
  let at = 0;
  const turn = async (button, to) => {
    if (button.ariaDisabled === "true") return;
    try {
      pages[to] ??= await load(pages[to - 1][PAGE - 1].afterResultCursor);
      show(to);
    } catch (error) {
      fillWith(body, errorNotice(error), draw(pages[at].slice(0, PAGE)));
    }
  };
  // Not `disabled`: the button would lose the focus on the last page.
  const button = (name, step) => h("button", { type: "button", class: `quiet ${name.toLowerCase()}`, onclick: ({ target }) => turn(target, at + step) }, name);
  const [previous, next] = [button("Previous", -1), button("Next", 1)];
  const show = (to) => {
    at = to;
    const [rows, hasMore] = [pages[at].slice(0, PAGE), pages[at].length > PAGE];
    const last = count(at * PAGE + rows.length);
    const range = at === 0 && !hasMore ? `${last} total` : `${count(at * PAGE + 1)} to ${last}${hasMore ? "" : ` of ${last}`}`;
    fillWith(where, range, " ", state(pages[0][0]));
    [previous.ariaDisabled, next.ariaDisabled] = [String(at === 0), String(!hasMore)];
    fillWith(body, draw(rows));
  };
  show(0);
  return h("div", { class: "list" }, h("header", {}, where, pages[0].length > PAGE && h("span", { class: "turn" }, previous, next)), body);
}
