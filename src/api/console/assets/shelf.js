// Keeps the playground's drafts in this tab, for as long as the API key: the open draft, and earlier ones that it
// replaced.

import { keyring } from "./api.js";
import { example, read, TEXTS } from "./draft.js";

const KEPT = "quorate-playground";
const MAX_EARLIER = 30;

/** What the browser had no room for. It lasts until the page is unloaded, so the browser asks before that. */
let unkept;
addEventListener("beforeunload", (event) => unkept && event.preventDefault());

const content = (draft) => JSON.stringify([draft.openfga, TEXTS.map((field) => draft[field]), draft.files]);
export const isSame = (one, other) => content(one) === content(other);

export class Shelf {
  constructor() {
    const json = unkept ?? sessionStorage.getItem(KEPT);
    const kept = json ? JSON.parse(json) : undefined;
    this.draft = kept && read(kept);
    /** The text of the last link in the address. The open draft is at least as new. */
    this.link = kept?.link;
    /** Newest first, as `{ draft, time }`. */
    this.earlier = (kept?.earlier ?? []).map(({ draft, time }) => ({ draft: read(draft), time }));
  }

  /** Makes `draft` the open one. The one before stays among the earlier ones, unless it is an example or `draft` extends it. */
  open(draft, extendsIt = false) {
    const before = this.draft;
    if (before && !extendsIt && !isSame(before, example(before.openfga))) this.earlier.unshift({ draft: before, time: Date.now() });
    this.earlier = this.earlier.filter((it) => !isSame(it.draft, draft)).slice(0, MAX_EARLIER);
    this.draft = { ...draft, files: draft.files.map((file) => ({ ...file })) };
  }

  /** The newest earlier draft in a language, if there is one. */
  newest(openfga) {
    return this.earlier.find(({ draft }) => draft.openfga === openfga)?.draft;
  }

  keep() {
    if (!this.draft || !keyring.get()) return;
    const open = { ...this.draft, link: this.link };
    const all = JSON.stringify({ ...open, earlier: this.earlier });
    // If there is no room, an older draft must not come back in the place of this one.
    forgetDrafts();
    if (store(all)) return;
    unkept = all;
    store(JSON.stringify(open));
  }
}

function store(json) {
  try {
    sessionStorage.setItem(KEPT, json);
    return true;
  } catch {
    return false;
  }
}

export function forgetDrafts() {
  unkept = undefined;
  sessionStorage.removeItem(KEPT);
}
