// Shows the store's enforcement points (processes, such as sidecars, that answer checks from their own replicas): the
// snapshot that each uses, and whether its decisions are enforced.

import { call, inStore, TIMEOUT_MS } from "./api.js";
import { alarm, code, command, count, h, morph, number, quiet, span, wideTable } from "./dom.js";
import { timeText } from "./records.js";

const LIST = "/quorate/v1/points/list";
const BETWEEN_LOOKS = 2000;
const SHOWN = 300;

// States that need attention come first.
const STATES = ["silent", "fenced", "unawaited", "enforcing"];
const TONES = { silent: "no", fenced: "no", unawaited: "open" };
const MODES = {
  POINT_MODE_OFF: ["off", "off"],
  POINT_MODE_SHADOW: ["shadow", "off"],
  POINT_MODE_ENFORCE: ["enforce", "shadow"],
};
const WHOLE = 10_000;

function stateOf(point) {
  if (point.fenced) return "fenced";
  if (number(point.maxStalenessMs) > 0) return "unawaited";
  return number(point.leaseLeftMs) > 0 ? "enforcing" : "silent";
}

/** What decides about a type that has a mode of its own: `enforce for 10%, shadow for the others`. */
function modeText({ mode, share }) {
  const [name, others] = MODES[mode] ?? ["enforce", "enforce"];
  const part = number(share);
  return part === WHOLE || name === others ? name : `${name} for ${part / 100}%, ${others} for the others`;
}

function scope(questions, modes) {
  return questions.map(({ resourceType, permission }) => {
    const mode = modes.get(resourceType);
    return h(
      "span",
      { class: "held" },
      code(permission ? `${resourceType}#${permission}` : resourceType),
      mode && h("span", { class: "tag open" }, mode),
    );
  });
}

function row(point, index, modes) {
  const state = stateOf(point);
  const confirmed = number(point.confirmed);
  const behind = Math.max(0, index - confirmed);
  const name = BigInt(point.instance ?? 0).toString(16).padStart(16, "0");
  return h(
    "tr",
    { "data-point": name, "data-state": state },
    h("th", { scope: "row" }, point.name, quiet("code", name)),
    h("td", {}, h("span", { class: `tag ${TONES[state] ?? ""}` }, state)),
    h("td", {}, scope(point.questions ?? [], modes)),
    h("td", { class: "number" }, confirmed > 0 ? count(confirmed) : "–"),
    h("td", { class: "number" }, confirmed > 0 && state !== "fenced" ? count(behind) : "–"),
    h("td", { class: "number" }, span(number(point.leaseLeftMs))),
    h("td", { class: "number" }, point.node ?? "–"),
    h("td", {}, point.version),
  );
}

function table(points, index, modes) {
  const names = ["Point", "State", "Scope", "Index", "Lag", "Lease", "Node", "Version"];
  const order = (point) => STATES.indexOf(stateOf(point));
  const sorted = [...points].sort((a, b) => order(a) - order(b));
  return [
    wideTable("Enforcement points", names, sorted.slice(0, SHOWN).map((point) => row(point, index, modes)), ["Index", "Lag", "Lease", "Node"]),
    sorted.length > SHOWN && quiet("p", `${count(sorted.length - SHOWN)} more: `, command(inStore("edge status"))),
  ];
}

function draw({ points = [], modes = [], index }) {
  const silent = points.filter((point) => stateOf(point) === "silent").length;
  const others = modes.map((mode) => [mode.resourceType, modeText(mode)]).filter(([, text]) => text !== "enforce");
  return h(
    "div",
    {},
    h(
      "p",
      { class: "lead" },
      points.length === 0
        ? "This store has none. An edge registers as one when it starts."
        : `${count(points.length)} of this store, which has reached index ${count(number(index))}. A write can wait until those that it concerns use it.`,
    ),
    silent > 0 && alarm(`${count(silent)} silent (unresponsive): an awaited write may wait for up to 3.1 seconds.`),
    others.length > 0 &&
      h("p", { class: "notice warn modes" }, "Not enforced for everybody: ", others.map(([type, text]) => [code(type), ` ${text}. `])),
    points.length > 0 && table(points, number(index), new Map(others)),
  );
}

/** The page; it refreshes every two seconds while it is shown. */
export function pointsPage(root) {
  const body = h("div", {}, quiet("p", "Asking for the enforcement points…"));
  const end = new AbortController();
  let [timer, readAt] = [];
  root.append(h("h1", {}, "Enforcement points"), body);
  const look = async () => {
    try {
      if (!document.hidden) {
        const list = await call(LIST, {}, { signal: AbortSignal.any([end.signal, AbortSignal.timeout(TIMEOUT_MS)]) });
        morph(body, h("div", {}, draw(list)));
        readAt = Date.now();
      }
    } catch (error) {
      if (end.signal.aborted) return;
      morph(body, h("div", {}, alarm(`The list could not be read${readAt ? ` since ${timeText(readAt)}` : ""}: ${error.message}`)));
    }
    if (!end.signal.aborted) timer = setTimeout(look, BETWEEN_LOOKS);
  };
  look();
  return () => {
    end.abort();
    clearTimeout(timer);
  };
}
