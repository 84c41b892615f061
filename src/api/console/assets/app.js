// The console's entry point: holds the API key, switches between pages, and keeps the cluster status that all pages
// share.

import { accessPage } from "./access.js";
import { keyring } from "./api.js";
import { changesPage } from "./changes.js";
import { clusterPage } from "./cluster.js";
import { alarm, counted, fillWith, h } from "./dom.js";
import { explainPage } from "./explain.js";
import { forgetScopes } from "./form.js";
import { here, linkTo } from "./link.js";
import { admit, loginPage, refusalText } from "./login.js";
import { playgroundPage } from "./playground.js";
import { pointsPage } from "./points.js";
import { relationshipsPage } from "./relationships.js";
import { runbookPage } from "./runbook.js";
import { schemaPage } from "./schema.js";
import { forgetDrafts } from "./shelf.js";
import { storesPage } from "./stores.js";
import { Watcher } from "./survey.js";

const BETWEEN_TRIES = 2000;

/**
 * The pages, in the order of the navigation. `open(root, context)` fills `root`, and may return a function that is called
 * when the page is left. `context.values` are those of its address.
 */
const PAGES = {
  cluster: { name: "Cluster", open: clusterPage },
  schema: { name: "Schema", open: schemaPage },
  explain: { name: "Explain", open: explainPage },
  access: { name: "Access", open: accessPage },
  relationships: { name: "Relationships", open: relationshipsPage },
  playground: { name: "Playground", open: playgroundPage },
  changes: { name: "Changes", open: changesPage },
  points: { name: "Enforcement", open: pointsPage },
  stores: { name: "Stores", open: storesPage },
  runbook: { name: "Runbook", open: runbookPage, isUnlisted: true },
};

const at = (id) => document.getElementById(id);
const main = at("main");

let session;
let closePage = () => {};

function show(open, context) {
  closePage();
  main.replaceChildren();
  const root = h("div", { class: "page" });
  main.append(root);
  closePage = open(root, context) ?? (() => {});
}

const showNotice = (text) => show((root) => root.append(alarm(text)));

/** A key that is bound to stores sees all but the cluster. */
const mayOpen = (page) => Object.hasOwn(PAGES, page) && (page !== "cluster" || Boolean(session.watch));

function route() {
  if (!session) return;
  const { page: wanted, values } = here();
  if (values.store && ![session.store.name, session.store.id].includes(values.store)) return changeStore(values.store);
  const page = mayOpen(wanted) ? wanted : Object.keys(PAGES).find(mayOpen);
  if (page !== wanted) history.replaceState(null, "", linkTo(page));
  document.title = `${PAGES[page].name} · Quorate`;
  for (const link of at("nav").children) link.ariaCurrent = link.dataset.page === page ? "page" : null;
  show(PAGES[page].open, { ...session, values });
}

/** Follows a link into another store, with the same key. */
async function changeStore(name) {
  const [before, address] = [session, location.hash];
  show(() => {});
  const entered = await admit(keyring.get(), name).catch((error) => ({ error }));
  if (session !== before || location.hash !== address) return;
  if (entered.error) showNotice(refusalText(entered.error));
  else enter(entered);
}

/** The dot is green only if the node's list of problems is empty. */
function pulse({ look: { problems, leader }, error }) {
  const tone = error || problems.some((problem) => problem.critical) ? "bad" : problems.length > 0 ? "warn" : "good";
  const words = error ? "no answer" : problems.length > 0 ? counted(problems.length, "problem") : `node ${leader} leads`;
  at("pulse").className = `pulse ${tone}`;
  if (at("pulse").textContent !== words) at("pulse").textContent = words;
}

function enter({ key, store, first }) {
  session?.stop();
  // A key that is bound to several stores has to name even the default one.
  keyring.set(key, store.name === "default" && first ? "" : store.name);
  // The store that was typed in counts, not that of the address.
  const { page, values } = here();
  if (values.store && values.store !== store.name) history.replaceState(null, "", linkTo(page, { ...values, store: store.name }));
  const watcher = first && new Watcher(first, leave);
  session = { store, watch: watcher?.watch, leave, stop: () => watcher?.stop() };
  const listed = Object.entries(PAGES).filter(([page, { isUnlisted }]) => mayOpen(page) && !isUnlisted);
  fillWith(at("nav"), listed.map(([page, { name }]) => h("a", { href: linkTo(page), "data-page": page }, name)));
  Object.assign(at("store"), { textContent: store.displayName || store.name, href: linkTo("stores") });
  Object.assign(at("pulse"), { hidden: !watcher, href: linkTo("cluster") });
  at("bar").hidden = false;
  watcher?.watch(pulse);
  route();
}

function leave(reason = "") {
  session?.stop();
  session = undefined;
  keyring.forget();
  forgetDrafts();
  forgetScopes();
  at("bar").hidden = true;
  show(loginPage, { reason, enter });
}

/** Continues with the key of this tab. It is kept for as long as no node could verify it. */
async function resume(store) {
  try {
    enter(await admit(keyring.get(), store));
  } catch (error) {
    if (error.isAboutKey) return leave("The key is no longer valid.");
    if ([400, 403, 404].includes(error.http)) return leave(refusalText(error));
    showNotice(`Trying again: ${error.message}`);
    setTimeout(resume, BETWEEN_TRIES, store);
  }
}

function begin() {
  at("leave").addEventListener("click", () => {
    history.replaceState(null, "", location.pathname);
    leave();
  });
  at("skip").addEventListener("click", () => main.focus());
  addEventListener("hashchange", () => {
    route();
    // The link that was followed may be gone: the keyboard goes on at the top of the new page.
    scrollTo(0, 0);
    if (session) main.focus({ preventScroll: true });
  });
  if (keyring.get()) resume(here().values.store ?? keyring.store());
  else leave();
}

begin();
