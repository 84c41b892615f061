// Keeps the playground's drafts in this tab, for as long as the API key. Each store has its open draft, and earlier ones that it
// replaced.

import { DEFAULT_STORE, keyring } from "./api.js";
import { example, read, TEXTS } from "./draft.js";

const KEPT = "quorate-playground";
const MAX_EARLIER = 30;

/** What the browser had no room for, by its place. It lasts until the page is unloaded, so the browser asks before that. */
const unkept = new Map();
addEventListener("beforeunload", (event) => unkept.size > 0 && event.preventDefault());

const content = (draft) => JSON.stringify([draft.openfga, TEXTS.map((field) => draft[field]), draft.files]);
export const isSame = (one, other) => content(one) === content(other);

export class Shelf {
  /** The drafts of the store with this name. */
  constructor(name) {
    this.place = name === DEFAULT_STORE.name ? KEPT : `${KEPT}/${name}`;
    const json = unkept.get(this.place) ?? sessionStorage.getItem(this.place);
    const kept = json ? JSON.parse(json) : undefined;
    this.draft = kept && read(kept);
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
    const all = JSON.stringify({ ...this.draft, earlier: this.earlier });
    // If there is no room, an older draft must not come back in the place of this one.
    unkept.delete(this.place);
    sessionStorage.removeItem(this.place);
    if (store(this.place, all)) return;
    unkept.set(this.place, all);
    store(this.place, JSON.stringify(this.draft));
  }
}

function store(place, json) {
  try {
    sessionStorage.setItem(place, json);
    return true;
  } catch {
    return false;
  }
}

/** Erases the drafts of all stores. */
export function forgetDrafts() {
  unkept.clear();
  for (const place of Object.keys(sessionStorage)) if (place.startsWith(KEPT)) sessionStorage.removeItem(place);
}
