// The console's entry point: holds the API key, switches between pages, and keeps the cluster status that all pages
// share.

import { accessPage } from "./access.js";
import { KEY_REJECTED, keyring } from "./api.js";
import { changesPage } from "./changes.js";
import { clusterPage } from "./cluster.js";
import { alarm, counted, fillWith, h, morph, quiet } from "./dom.js";
import { explainPage } from "./explain.js";
import { forgetScopes } from "./form.js";
import { keysPage } from "./keys.js";
import { here, linkTo } from "./link.js";
import { admit, findStore, loginPage, refusalText } from "./login.js";
import { outageNotice } from "./outage.js";
import { playgroundPage } from "./playground.js";
import { pointsPage } from "./points.js";
import { relationshipsPage } from "./relationships.js";
import { readRunbooks, runbookPage } from "./runbook.js";
import { schemaPage } from "./schema.js";
import { forgetDrafts } from "./shelf.js";
import { storeForm, storesPage } from "./stores.js";
import { Watcher } from "./survey.js";

const BETWEEN_TRIES = 2000;

/**
 * The pages, in the order of the navigation. `open(root, context)` fills `root`, and may return a function that is called
 * when the page is left. `context.values` are those of its address. A page that `isOfCluster` needs no store, and so no quorum.
 */
const PAGES = {
  cluster: { name: "Cluster", open: clusterPage, isOfCluster: true },
  schema: { name: "Schema", open: schemaPage },
  explain: { name: "Explain", open: explainPage },
  access: { name: "Access", open: accessPage },
  relationships: { name: "Relationships", open: relationshipsPage },
  playground: { name: "Playground", open: playgroundPage },
  changes: { name: "Changes", open: changesPage },
  points: { name: "Enforcement", open: pointsPage },
  stores: { name: "Stores", open: storesPage },
  keys: { name: "Keys", open: keysPage },
  runbook: { name: "Runbook", open: runbookPage, isOfCluster: true, isUnlisted: true },
};

const at = (id) => document.getElementById(id);
const main = at("main");

let session;
let closePage = () => {};
/** Counts the addresses that were opened, so that a late answer changes no later page. */
let visits = 0;

function show(open, context) {
  closePage();
  main.replaceChildren();
  const root = h("div", { class: "page" });
  main.append(root);
  closePage = open(root, context) ?? (() => {});
}

const showNotice = (...children) => show((root) => fillWith(root, children));

/** A key that is bound to stores sees all but the cluster and its keys. */
const mayOpen = (page) => Object.hasOwn(PAGES, page) && (!["cluster", "keys"].includes(page) || Boolean(session.state.look));

/** Puts a store into the address. */
function nameStore(name) {
  const { page, values } = here();
  history.replaceState(history.state, "", linkTo(page, { ...values, store: name }));
}

function route() {
  visits += 1;
  if (!session) return;
  const { page: wanted, values } = here();
  const page = mayOpen(wanted) ? wanted : Object.keys(PAGES).find(mayOpen);
  const store = keyring.store();
  const name = values.store || store.name;
  if (page !== wanted) history.replaceState(null, "", linkTo(page, { store: name }));
  const { open, isOfCluster, name: title } = PAGES[page];
  document.title = `${title} · Quorate`;
  for (const link of at("nav").children) link.ariaCurrent = link.dataset.page === page ? "page" : null;
  showStatus(session.state);
  const isOpen = Boolean(store.language) && name === store.name;
  if (isOpen || isOfCluster) show(open, { store, values, watch: session.watch, leave });
  else showNotice(quiet("p", "Opening the store…"));
  if (!isOpen) changeStore(name, isOfCluster, visits);
}

/** Opens the store of the address with the same key, as soon as the node can look it up. `isShown`: the page does not wait. */
async function changeStore(name, isShown, visit) {
  if (visit !== visits) return;
  const { store, error } = await findStore(keyring.get(), name).then((store) => ({ store }), (error) => ({ error }));
  if (visit !== visits) return;
  if (error?.isAboutKey) return leave(KEY_REJECTED);
  if (error) {
    if (!error.isRefusal) setTimeout(changeStore, BETWEEN_TRIES, name, isShown, visit);
    if (!isShown) showNotice(error.isRefusal ? [alarm(refusalText(error)), storeForm()] : alarm(`The store cannot be opened yet: ${error.message}. Trying again.`));
    return;
  }
  const isSame = store.name === keyring.store().name;
  keyring.open(store);
  nameStore(store.name);
  showBar();
  if (!isShown || !isSame) route();
}

function showBar() {
  const { name, displayName } = keyring.store();
  const listed = Object.entries(PAGES).filter(([page, { isUnlisted }]) => mayOpen(page) && !isUnlisted);
  fillWith(at("nav"), listed.map(([page, { name }]) => h("a", { href: linkTo(page), "data-page": page, "aria-current": page === here().page && "page" }, name)));
  Object.assign(at("store"), { textContent: displayName || name, href: linkTo("stores") });
  Object.assign(at("pulse"), { hidden: !mayOpen("cluster"), href: linkTo("cluster") });
  at("bar").hidden = false;
}

/** The dot is green only if the node's list of problems is empty. */
function pulse({ look: { problems, leader }, error }) {
  const tone = error || problems.some((problem) => problem.critical) ? "bad" : problems.length > 0 ? "warn" : "good";
  const words = error ? "no answer" : problems.length > 0 ? counted(problems.length, "problem") : `node ${leader} leads`;
  at("pulse").className = `pulse ${tone}`;
  if (at("pulse").textContent !== words) at("pulse").textContent = words;
}

/** What every page shows of the node's state. */
function showStatus(state) {
  const fresh = at("outage").cloneNode();
  fillWith(fresh, outageNotice(state, PAGES[here().page]?.isOfCluster));
  morph(at("outage"), fresh);
  main.classList.toggle("stale", Boolean(state.error));
  if (state.look) pulse(state);
}

/** Begins a session with the key of this tab, and with the overview `first` if the key may see the cluster. */
function enter(first) {
  session?.stop();
  session = new Watcher(first, resume);
  session.watch(showStatus);
  // The runbooks are needed most when this node no longer serves them.
  readRunbooks().catch(() => {});
  showBar();
  route();
}

function signIn(key, store, first) {
  keyring.set(key);
  keyring.open(store);
  // The store that was typed in counts, not that of the address.
  if (here().values.store) nameStore(store.name);
  enter(first);
}

/** Signs out, which also erases the playground's drafts. So only the user, or a rejected key, may cause it. */
function leave(reason = "") {
  session?.stop();
  session = undefined;
  visits += 1;
  keyring.forget();
  forgetDrafts();
  forgetScopes();
  showStatus({});
  at("bar").hidden = true;
  show(loginPage, { reason, signIn });
}

/** Continues with the key of this tab. It is kept for as long as no node could verify it. */
async function resume() {
  const key = keyring.get();
  if (!key) return;
  const { first, error } = await admit(key).then((first) => ({ first }), (error) => ({ error }));
  if (key !== keyring.get()) return;
  if (!error) return enter(first);
  if (error.isAboutKey) return leave(KEY_REJECTED);
  showNotice(alarm(`Trying again: ${error.message}`));
  setTimeout(resume, BETWEEN_TRIES);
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
  if (keyring.get()) resume();
  else leave();
}

begin();
