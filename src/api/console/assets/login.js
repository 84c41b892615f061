// Signing in: the key, the store, and what the key may see.

import { call, TIMEOUT_MS } from "./api.js";
import { code, h, quiet } from "./dom.js";
import { here } from "./link.js";
import { overview } from "./survey.js";

/** Finds the store with this key, and the first overview of the cluster unless the key may not see it. */
export async function admit(key, wanted) {
  const { store } = await call("/quorate/v1/stores/get", {}, { key, store: wanted, signal: AbortSignal.timeout(TIMEOUT_MS) });
  const first = await overview(true, key).catch((error) => {
    if (error.reason !== "SCOPE_MISSING") throw error;
  });
  return { key, store, first };
}

/** Why a key or a store was refused. Only keys that may use every store learn that one does not exist. */
export function refusalText(error) {
  if (error.isAboutKey) return "This node does not know the key.";
  if (error.message.includes("bound to several stores")) return "The key is bound to several stores: enter one of them.";
  return error.message || "The node did not answer.";
}

/** Asks for a key until one is accepted, and then calls `enter`. */
export function loginPage(root, { reason, enter }) {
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
      enter(await admit(key.value, store.value.trim()));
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
