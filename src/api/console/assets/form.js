// The console's query forms: their fields, the snapshot that they ask about, and their values in the page's URL.

import { call, collect } from "./api.js";
import { alarm, code, fillWith, h, quiet } from "./dom.js";
import { remember } from "./link.js";
import { typeOf } from "./names.js";
import { escaped, isAttribute, isValueType, mayBeValueType, noteSchema } from "./values.js";
import { indexOf } from "./zookie.js";

/** Browsers allow only so many changes of the address, so it waits for a pause in typing. */
const TYPING_PAUSE = 200;
const TIME = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/i;

/** The states that a query can be about. `needs` names the field that says which. The first leaves the consistency to the node. */
const MODES = {
  default: { name: "Now", ask: () => undefined },
  full: { name: "Now, fully consistent", ask: () => ({ fullyConsistent: true }) },
  minimize: { name: "Fast, possibly stale", ask: () => ({ minimizeLatency: true }) },
  fresh: { name: "At least as fresh as a zookie", needs: "zookie", ask: (token) => ({ atLeastAsFresh: { token } }) },
  exact: { name: "Past: exactly at a zookie", needs: "zookie", isPast: true, ask: (token) => ({ atExactSnapshot: { token } }) },
  time: { name: "Past: at a time", needs: "at", isPast: true, ask: () => undefined },
};

const modeOf = (values) => (Object.hasOwn(MODES, values.mode ?? "") ? values.mode : "default");

/** The values that name the state, for links to queries about the same one. */
export function whenOf(values) {
  const mode = modeOf(values);
  const { needs } = MODES[mode];
  return mode === "default" ? {} : { mode, ...(needs && { [needs]: values[needs] }) };
}

export const isPast = (values) => Boolean(MODES[modeOf(values)].isPast);

let mayAudit = true;

/** A new key may have other scopes. */
export const forgetScopes = () => (mayAudit = true);

/**
 * Asks about the state that `values` name. Gives the answer, or with `maxAnswers` so many answers of a stream. A query about
 * the past says that it is one if the key has the scope for that: floors then leave it alone.
 */
export async function askAt(values, path, body, { signal, maxAnswers, headers } = {}) {
  const mode = MODES[modeOf(values)];
  if (mode.needs === "zookie" && !values.zookie) throw new Error("Enter the zookie to read at.");
  if (mode.needs === "at" && !TIME.test(values.at ?? "")) throw new Error("Write the time with its zone, as in 2026-12-01T10:00:00Z.");
  const request = { consistency: mode.ask(values.zookie), ...body };
  const send = (more) => {
    const options = { signal, headers: { ...headers, ...(mode.needs === "at" && { "quorate-at": values.at.replace(" ", "T") }), ...more } };
    return maxAnswers ? collect(path, request, maxAnswers, options) : call(path, request, options);
  };
  if (!mode.isPast || !mayAudit) return send();
  try {
    return await send({ "quorate-past": "true" });
  } catch (error) {
    if (error.reason !== "SCOPE_MISSING") throw error;
    const answer = await send();
    mayAudit = false;
    return answer;
  }
}

/** The member `context` of a request, from the text of its field. */
export function contextOf(text = "") {
  if (!text.trim()) return {};
  let context;
  try {
    // An integer beyond 2⁵³ would be rounded, so it is sent as the string that the command line sends.
    context = JSON.parse(text, (_, value, { source = "" } = {}) => (/^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? `${source}.` : value));
  } catch (error) {
    throw new Error(`The context is not valid JSON: ${error.message}`);
  }
  if (context === null || typeof context !== "object" || Array.isArray(context)) throw new Error("The context must be a JSON object.");
  return { context };
}

export const errorNotice = (error) =>
  alarm(error.message, error.reason && h("code", { class: "reason" }, error.reason.replace("ERROR_REASON_", "")));

/** The state of an answer, for people. */
export const stateText = (zookie) => zookie?.token && h("span", { class: "quiet", title: zookie.token }, `at index ${indexOf(zookie.token) ?? "?"}`);

/** The types of the schema, without attributes and the types of their values. */
export async function definitions(signal) {
  const all = (await call("/v1/schema/reflectschema", {}, { signal })).definitions ?? [];
  const subjects = all.flatMap((it) => it.relations ?? []).flatMap((it) => it.subjectTypes ?? []);
  noteSchema(subjects.some((it) => mayBeValueType(it.subjectDefinitionName)) ? (await call("/v1/schema/read", {}, { signal })).schemaText : "");
  return all.filter((it) => !isValueType(it.name)).map((it) => ({ ...it, relations: (it.relations ?? []).filter((one) => !isAttribute(one)) }));
}

/** The permissions and then the relations of a type; of all types if there is no such one. */
export function namesOf(types, type) {
  const own = types.filter((it) => it.name === type);
  return [...new Set((own.length > 0 ? own : types).flatMap((it) => [...(it.permissions ?? []), ...(it.relations ?? [])]).map((it) => it.name))];
}

/** The type that people most likely have: `user`, or else the first without relations. */
export const peopleIn = (types) => (types.find((it) => /(^|\/)user$/.test(it.name)) ?? types.find((it) => it.relations.length === 0))?.name;

const field = (name, label, ...control) => h("div", { class: `field ${name}` }, h("label", { for: `ask-${name}` }, label), control);

/** A line of text. `suggest(types, values)` gives what the browser offers for it. */
function line(name, { placeholder, suggest, isOptional }) {
  const attributes = { autocomplete: "off", autocapitalize: "none", spellcheck: "false", required: !isOptional };
  return h("input", { id: `ask-${name}`, name, placeholder, list: suggest && `offer-${name}`, ...attributes });
}

/** Copies the address of the page; where the browser has no clipboard for it, says where the address is. */
function copyButton(keep) {
  const said = h("span", { class: "quiet small", role: "status" });
  const copy = async () => {
    keep();
    const isCopied = await navigator.clipboard?.writeText(location.href).then(() => true, () => false);
    said.textContent = isCopied ? "Copied, without your key." : "Copy the address bar.";
  };
  return [h("button", { type: "button", class: "quiet", id: "copy-link", onclick: copy, onblur: () => (said.textContent = "") }, "Copy link"), said];
}

/** The values of a form with their ids as they are stored, and a remark that names the ids which differ from what was typed. */
function withStoredIds(typed, fields) {
  const ids = Object.keys(fields).filter((name) => fields[name].hasId).map((name) => [name, escaped(typed[name])]);
  const changed = ids.filter(([name, text]) => text !== typed[name] && !isValueType(typeOf(text))).map(([, text], at) => [at > 0 && " and ", code(text)]);
  return [{ ...typed, ...Object.fromEntries(ids) }, changed.length > 0 && quiet("p", "Asked with escaped ids: ", changed)];
}

/**
 * Fills `root` with a form and the place of its answer, and returns the function that ends its calls. The form begins with
 * `values`, is asked at once if they are complete, and keeps what is typed in the address, beside the `fixed` values.
 * `answer(values, { signal, controls, types, schemaError })` gives the elements of the answer.
 */
export function queryForm(root, { values, fixed = {}, fields, hasContext, action, answer }) {
  const controls = Object.fromEntries(Object.entries(fields).map(([name, it]) => [name, line(name, it)]));
  const offers = Object.keys(fields).filter((name) => fields[name].suggest).map((name) => [name, h("datalist", { id: `offer-${name}` })]);
  controls.mode = h("select", { id: "ask-mode", name: "mode" }, Object.entries(MODES).map(([value, { name }]) => h("option", { value }, name)));
  controls.zookie = line("zookie", { placeholder: "AYy…", isOptional: true });
  controls.at = line("at", { placeholder: "2026-12-01T10:00:00Z", isOptional: true });
  if (hasContext) controls.context = h("textarea", { id: "ask-context", name: "context", rows: 1, spellcheck: "false", placeholder: '{"ip": "10.0.0.1"}' });
  for (const [name, control] of Object.entries(controls)) control.value = name === "mode" ? modeOf(values) : (values[name] ?? "");

  const read = () => {
    const { mode, zookie, at, ...rest } = Object.fromEntries(Object.entries(controls).map(([name, control]) => [name, control.value.trim()]));
    return { ...fixed, ...rest, ...whenOf({ mode, zookie, at }) };
  };
  const [zookie, at] = [field("zookie", "Zookie", controls.zookie), field("at", "Time", controls.at)];
  // One of the two always has its place, so that nothing moves.
  const showWhen = () => {
    const { needs } = MODES[controls.mode.value];
    [zookie.hidden, at.hidden, controls.zookie.disabled] = [needs === "at", needs !== "at", !needs];
  };
  controls.mode.addEventListener("change", () => {
    if (controls.mode.value === "time") controls.at.value ||= new Date().toISOString().replace(/\.\d+/, "");
    showWhen();
    keep();
  });
  showWhen();

  const left = new AbortController();
  // Most queries need no schema, and a key may not be allowed to read it.
  const readSchema = () => definitions(left.signal).then((types) => ({ types }), (schemaError) => ({ types: [], schemaError }));
  let schema = readSchema();
  const offer = async () => {
    const { types: known } = await schema;
    for (const [name, list] of offers) {
      const offered = fields[name].suggest(known, read());
      // A list that is replaced closes.
      if (list.dataset.offered !== String(offered)) fillWith(list, offered.map((value) => h("option", { value })));
      list.dataset.offered = offered;
    }
  };
  offer();

  const outcome = h("section", { class: "outcome", "aria-label": "Answer" });
  let asking;
  const answerTo = async (typed, signal) => {
    const known = await schema;
    // Without a quorum, the query would only wait as long again, and fail as the schema did.
    if (known.schemaError?.http === 503 && modeOf(typed) === "default") throw known.schemaError;
    const [stored, remark] = withStoredIds(typed, fields);
    return [remark, await answer(stored, { signal, controls, ...known })];
  };
  const ask = async () => {
    asking?.abort();
    asking = new AbortController();
    const signal = AbortSignal.any([asking.signal, left.signal]);
    isAsked = true;
    outcome.setAttribute("aria-busy", "true");
    const shown = await answerTo(read(), signal).catch(errorNotice);
    if (signal.aborted) return;
    outcome.removeAttribute("aria-busy");
    fillWith(outcome, shown);
  };
  // The first change after a query is a step in the browser's history: "back" returns to that query.
  let [isAsked, pause] = [false, undefined];
  // A changed query begins at the first page, so the numbers of pages leave the address.
  const keep = () => {
    clearTimeout(pause);
    remember(read(), isAsked);
    [isAsked, pause] = [false, undefined];
  };
  const keepSoon = () => {
    const address = location.hash;
    clearTimeout(pause);
    pause = setTimeout(() => form.isConnected && location.hash === address && keep(), TYPING_PAUSE);
  };
  const submit = (event) => {
    event.preventDefault();
    keep();
    schema = schema.then((known) => (known.schemaError ? readSchema() : known));
    ask();
  };
  const form = h(
    "form",
    { class: "ask", onsubmit: submit, oninput: () => (keepSoon(), offer()) },
    Object.entries(fields).map(([name, { label }]) => field(name, label, controls[name])),
    field("mode", "State", controls.mode),
    zookie,
    at,
    hasContext && field("context", "Context for caveats, as JSON", controls.context),
    h("div", { class: "actions" }, h("button", { type: "submit" }, action), copyButton(() => pause && keep())),
    offers.map(([, list]) => list),
  );
  root.append(form, outcome);
  remember({ ...values, ...read() });
  if (form.checkValidity()) ask();
  return () => left.abort();
}
