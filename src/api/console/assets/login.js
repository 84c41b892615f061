// Signing in: the key, the store, and what the key may see.

import { call, DEFAULT_STORE, TIMEOUT_MS } from "./api.js";
import { code, h, quiet } from "./dom.js";
import { here } from "./link.js";
import { lacksQuorum, overview } from "./survey.js";

/** Verifies a key without a quorum. Gives the first overview of the cluster, unless the key may not see it. */
export const admit = (key) =>
  overview(true, key).catch((error) => {
    if (error.reason !== "SCOPE_MISSING") throw error;
  });

/** The store with this name or id. The lookup needs a quorum. */
export const findStore = async (key, name) => (await call("/quorate/v1/stores/get", {}, { key, store: name, signal: AbortSignal.timeout(TIMEOUT_MS) })).store;

/**
 * The store that a session begins in. Only a refusal fails, so that a typing error can be corrected at once. A key that sees the
 * cluster waits neither for a quorum, nor for the store of a link.
 */
async function firstStore(key, name, first) {
  if (first && ["", DEFAULT_STORE.name].includes(name)) return DEFAULT_STORE;
  if (first && (lacksQuorum(first) || name === here().values.store)) return { name };
  return findStore(key, name).catch((error) => {
    if (error.isRefusal) throw error;
    return { name };
  });
}

/** Why a key or a store was refused. Only keys that may use every store learn that one does not exist. */
export function refusalText(error) {
  if (error.isAboutKey) return "This node does not know the key.";
  if (error.message.includes("bound to several stores")) return "The key is bound to several stores: enter one of them.";
  return error.message || "The node did not answer.";
}

/** Asks for a key until one is accepted, and then calls `signIn`. */
export function loginPage(root, { reason, signIn }) {
  const key = h("input", { id: "key", type: "password", name: "key", autocomplete: "off", spellcheck: "false", required: true, "aria-describedby": "said" });
  const store = h("input", { id: "wanted-store", name: "store", autocomplete: "off", autocapitalize: "none", spellcheck: "false", placeholder: "the key's own, or default" });
  store.value = here().values.store ?? "";
  const said = h("p", { id: "said", class: reason ? "notice bad" : "", role: "alert" }, reason);
  const button = h("button", { type: "submit" }, "Sign in");
  const submit = async (event) => {
    event.preventDefault();
    button.disabled = true;
    said.className = "";
    said.replaceChildren();
    try {
      const first = await admit(key.value);
      signIn(key.value, await firstStore(key.value, store.value.trim(), first), first);
    } catch (error) {
      said.className = "notice bad";
      said.replaceChildren(refusalText(error));
      button.disabled = false;
      (/\bstore/.test(error.message) ? store : key).select();
    }
  };
  root.append(
    h(
      "form",
      { class: "login", onsubmit: submit },
      h("img", { src: "/assets/icon.svg", alt: "", width: 56, height: 56 }),
      h("h1", {}, "Quorate"),
      quiet("p", "The console shows who can do what and why, the schema, and the cluster. It is read-only."),
      h("label", { for: "key" }, "Key with the scope ", code("read")),
      key,
      h("label", { for: "wanted-store" }, "Store"),
      store,
      button,
      h("p", { class: "quiet small" }, "The key is only kept until you close this tab."),
      said,
    ),
  );
  key.focus();
}
