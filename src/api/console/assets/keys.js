// Lists the API keys that the cluster stores, to an administrator. The keys of the nodes' key files are not among them.

import { call, TIMEOUT_MS } from "./api.js";
import { alarm, code, command, counted, fillWith, h, number, quiet, wideTable } from "./dom.js";
import { BATCH, nothing, paged } from "./pager.js";
import { author, timeText } from "./records.js";

const LIST = "/quorate/v1/keys/list";
const SOON_MS = 14 * 24 * 3600 * 1000;

/** The limits of a key, with the names of the flags of `quorate key create`. */
function limits({ key, stores = [] }) {
  const named = (id) => stores.find((store) => store.id === id)?.name ?? id;
  const each = (flag, values = [], text = String) => values.map((value) => `${flag} ${text(value)}`);
  return [
    ...each("store", key.stores, named),
    ...each("source", key.sources),
    ...(key.only ?? []).flatMap(({ scope, types, relations, stores: own, calls }) => [
      ...each("only-type", types, (type) => `${scope}=${type}`),
      ...each("only-relation", relations),
      ...each("only-store", own, (id) => `${scope}=${named(id)}`),
      ...each("only-call", calls, (name) => `${scope}=${name}`),
    ]),
    ...["points", "rate", "burst", "concurrent"].filter((name) => key[name] > 0).map((name) => `${name} ${key[name]}`),
  ];
}

function expiry(time) {
  if (!time) return "never";
  const left = new Date(time) - Date.now();
  return [timeText(time), " ", left < SOON_MS && h("span", { class: `tag ${left > 0 ? "open" : "no"}` }, left > 0 ? "soon" : "expired")];
}

function row(stored) {
  const { key, created } = stored;
  const lines = limits(stored);
  return h(
    "tr",
    { "data-key": key.name },
    h("th", { scope: "row" }, key.name),
    h("td", {}, key.scopes.join(", ")),
    h("td", {}, lines.length === 0 ? "none" : lines.map((line) => h("div", {}, code(line)))),
    h("td", {}, expiry(key.expiresAt)),
    h("td", {}, timeText(created.time), " ", author(created)),
  );
}

export function keysPage(root) {
  const body = h("div", {}, quiet("p", "Asking for the keys…"));
  root.append(h("h1", {}, "Cluster keys"), body);
  let total = 0;
  const read = async (after) => {
    const page = await call(LIST, { after, limit: BATCH }, { store: "", signal: AbortSignal.timeout(TIMEOUT_MS) });
    total = number(page.total);
    return { rows: page.keys ?? [], next: page.next };
  };
  const draw = (rows) => wideTable("Cluster keys", ["Key", "Scopes", "Limits", "Expires", "Created"], rows.map(row));
  const none = () => nothing(["Create one with ", command("quorate key create NAME --cluster --scope read")]);
  paged({ name: "page", read, draw, none }).then(
    (list) => fillWith(body, h("p", { class: "lead" }, `The cluster stores ${counted(total, "key")}. The keys in key files are not listed.`), list),
    (error) =>
      fillWith(
        body,
        error.reason === "SCOPE_MISSING"
          ? nothing(["Only a key with the scope ", code("admin"), ", without limits, sees the cluster's keys."])
          : alarm(`The keys could not be read: ${error.message}`),
      ),
  );
}
