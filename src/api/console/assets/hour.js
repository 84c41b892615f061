// The last hour of all nodes as charts: one line for each node, broken where it has no value.

import { bytes, count, h, morph, number, percent, quiet, s, span } from "./dom.js";

const MINUTES = 60;
const MINUTE_MS = 60_000;
const HEIGHT = 100;
const COLOURS = 7;

const micros = (value) => (value < 10_000 ? `${Number((value / 1000).toFixed(value < 1000 ? 2 : 1))} ms` : span(value / 1000));

const latency = (name, title) => ({
  name,
  title,
  note: "99th percentile",
  least: 1000,
  text: micros,
  of: (it) => it[name] && number(it[name].p99Us),
  more: (it) => `median ${micros(number(it[name].medianUs))}`,
});

/** `of` gives the value of a sample, if it has one; `least` is the lowest top of the chart. */
const CHARTS = [
  latency("checks", "Latency of checks"),
  latency("writes", "Latency of writes"),
  { name: "calls", title: "Calls", note: "checks and writes a minute", least: 10, text: count, of: (it) => number(it.checks?.calls) + number(it.writes?.calls) },
  { name: "lists", title: "Lists", note: "calls a minute", least: 10, text: count, of: (it) => number(it.lists?.calls), more: (it) => it.lists && `99% in ${micros(number(it.lists.p99Us))}` },
  { name: "errors", title: "Errors", note: "failed or late, a minute", least: 10, text: count, of: (it) => number(it.errors) },
  { name: "refusals", title: "Refusals", note: "by limits or keys, a minute", least: 10, text: count, of: (it) => number(it.refusals) },
  { name: "processor", title: "CPU", note: "100% is one core", least: 0.1, text: percent, of: (it) => number(it.cores) },
  { name: "memory", title: "Memory", note: "resident", least: 2 ** 26, isBinary: true, text: bytes, of: (it) => number(it.memoryBytes) },
  {
    name: "disk",
    title: "Disk",
    note: "used or reserved",
    least: 1,
    text: percent,
    of: (it) => (number(it.diskTotalBytes) > 0 ? 1 - number(it.diskFreeBytes) / number(it.diskTotalBytes) : undefined),
    more: (it) => `${bytes(number(it.diskFreeBytes))} free`,
  },
];

/** The next round number from `maxValue` on. */
function topOf(maxValue, isBinary) {
  if (isBinary) return 2 ** Math.ceil(Math.log2(maxValue));
  const power = 10 ** Math.floor(Math.log10(maxValue));
  return [1, 2, 5, 10].map((factor) => factor * power).find((top) => top >= maxValue);
}

const pointOf = (values, at, top) => `${at},${(HEIGHT * (1 - values[at] / top)).toFixed(1)}`;

/** The line through the values, one for each minute. */
const lineOf = (values, top) => values.map((value, at) => (value === undefined ? "" : `${values[at - 1] === undefined ? "M" : "L"}${pointOf(values, at, top)}`)).join("");

/** Dots for the value that is read, and for those between two gaps. */
function dotsOf(values, top, cursor) {
  const hasDot = (at) => values[at] !== undefined && (at === cursor || (values[at - 1] ?? values[at + 1]) === undefined);
  return values.map((_, at) => (hasDot(at) ? `M${pointOf(values, at, top)}h0` : "")).join("");
}

function chart({ name, title, note, least, isBinary, text, of, more }, nodes, cursor, times) {
  const lines = nodes.map((node) => ({ ...node, values: node.samples.map((it) => it && of(it)) }));
  const top = topOf(Math.max(least, ...lines.flatMap(({ values }) => values.map((value) => value ?? 0))), isBinary);
  const reading = ({ id, colour, samples, values }) => {
    const value = values[cursor];
    const said = value === undefined ? "–" : [more && quiet("span", more(samples[cursor])), text(value)];
    return h("li", { "data-node": id }, h("span", { class: `key ${colour}` }, `Node ${id}`), h("span", { class: "value" }, said));
  };
  return h(
    "figure",
    { class: "chart", "data-chart": name },
    h("figcaption", {}, title, h("span", { class: "note" }, note)),
    h("span", { class: "note top" }, text(top)),
    s(
      "svg",
      { viewBox: `0 0 ${MINUTES - 1} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      s("path", { class: "grid", d: [0, 0.5, 1].map((part) => `M0,${part * HEIGHT}H${MINUTES - 1}`).join("") }),
      s("path", { class: "cursor", d: `M${cursor},0V${HEIGHT}` }),
      lines.map(({ id, colour, values }) => s("path", { class: `series ${colour}`, "data-node": id, d: lineOf(values, top) })),
      lines.map(({ colour, values }) => s("path", { class: `series dot ${colour}`, d: dotsOf(values, top, cursor) })),
    ),
    h("span", { class: "note axis", "aria-hidden": "true" }, times.map((time) => h("span", {}, time))),
    h("ul", {}, lines.map(reading)),
  );
}

/** The section, and the function that gives it the samples by node, and whether they have ended. The pointer or a slider chooses the minute. */
export function lastHour() {
  const slider = h("input", { id: "minute", type: "range", min: 0, max: MINUTES - 1, value: MINUTES - 1 });
  const [time, charts] = [h("label", { for: "minute" }), h("div", { class: "charts" })];
  let [hours, isStale, pointed] = [new Map(), false, undefined];
  const draw = () => {
    const newest = Math.max(0, ...[...hours.values()].map((samples) => number(samples.at(-1)?.minuteMs)));
    const minuteAt = (at) => newest - (MINUTES - 1 - at) * MINUTE_MS;
    const nodes = [...hours].map(([id, samples], at) => {
      const byMinute = new Map(samples.map((it) => [number(it.minuteMs), it]));
      return { id, colour: `colour-${at % COLOURS}`, samples: Array.from({ length: MINUTES }, (_, at) => byMinute.get(minuteAt(at))) };
    });
    const cursor = pointed ?? slider.valueAsNumber;
    // In UTC, like the times of writes and events.
    const clock = (at) => new Date(minuteAt(at)).toISOString().slice(11, 16);
    const times = newest === 0 ? [] : [clock(0), clock(MINUTES / 2), `${clock(MINUTES - 1)} UTC`];
    time.textContent = slider.ariaValueText = (cursor === MINUTES - 1 && !isStale) || newest === 0 ? "This minute" : `At ${clock(cursor)}`;
    morph(charts, h("div", { class: "charts" }, CHARTS.map((it) => chart(it, nodes, cursor, times))));
  };
  const point = (event) => {
    const box = event.type === "pointermove" ? event.target.closest(".chart")?.querySelector("svg").getBoundingClientRect() : undefined;
    const at = box && Math.max(0, Math.min(MINUTES - 1, Math.round(((event.clientX - box.left) / box.width) * (MINUTES - 1))));
    if (at === pointed) return;
    pointed = at;
    draw();
  };
  charts.addEventListener("pointermove", point);
  charts.addEventListener("pointerleave", point);
  slider.addEventListener("input", draw);
  const element = h("section", { class: "hour" }, h("header", {}, h("h2", {}, "The last hour"), time, slider), charts);
  return { element, show: (known, hasEnded = false) => (([hours, isStale] = [known, hasEnded]), draw()) };
}
