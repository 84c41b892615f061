// The page of the schema: its definitions as boxes with their relations and permissions, the edges between them, and
// the text.

import { call } from "./api.js";
import { browsable, FEW_TYPES } from "./browse.js";
import { code, counted, fillWith, h, quiet, s } from "./dom.js";
import { expressions, sourceOf, tokens } from "./language.js";
import { layered } from "./layout.js";
import { linkTo, remember } from "./link.js";
import { isAttribute, isValueType, noteSchema } from "./values.js";

const FONT = "12.5px ui-monospace, SFMono-Regular, Menlo, Consolas, 'DejaVu Sans Mono', monospace";
const HEAD = 34;
const ROW = 25;
const SIDE = 14;
const MARGIN = 40;
const GAP_X = 92;
const GAP_Y = 34;
const LONGEST = 46;
const LONG_TEXT = 200_000;

const shorten = (text) => (text.length > LONGEST ? `${text.slice(0, LONGEST - 1)}…` : text);

function subjectText(it) {
  const caveat = it.optionalCaveatName ? ` with ${it.optionalCaveatName}` : "";
  const relation = it.optionalRelationName && it.optionalRelationName !== "..." ? `#${it.optionalRelationName}` : "";
  return `${it.subjectDefinitionName}${it.isPublicWildcard ? ":*" : relation}${caveat}`;
}

/** Boxes with rows, and the edges between them: what a relation may hold, and what part of a permission. */
export function graphOf(schema, text) {
  const made = expressions(text);
  noteSchema(text);
  const relation = (id, it) =>
    isAttribute(it)
      ? { id, name: it.name, kind: "attribute", says: made.get(id)?.text ?? subjectText(it.subjectTypes[0]) }
      : { id, name: it.name, kind: "relation", says: (it.subjectTypes ?? []).map(subjectText).join(" | "), subjects: it.subjectTypes ?? [] };
  const boxes = (schema.definitions ?? []).filter((it) => !isValueType(it.name)).map(({ name, comment, relations, permissions }) => ({
    id: name,
    comment,
    rows: [
      ...(relations ?? []).map((it) => relation(`${name}#${it.name}`, it)),
      ...(permissions ?? []).map((it) => ({ id: `${name}#${it.name}`, name: it.name, kind: "permission", says: made.get(`${name}#${it.name}`)?.text ?? "", uses: made.get(`${name}#${it.name}`)?.uses ?? [], subjects: made.get(`${name}#${it.name}`)?.subjects ?? [] })),
    ],
  }));
  const rows = new Map(boxes.flatMap((box) => box.rows.map((row) => [row.id, { ...row, box: box.id }])));
  const edges = new Map();
  const add = (from, to, kind) => edges.set(`${from} ${to} ${kind}`, { from, to, kind });
  for (const row of rows.values()) {
    for (const it of row.subjects ?? []) {
      const precise = `${it.subjectDefinitionName}#${it.optionalRelationName}`;
      add(row.id, rows.has(precise) ? precise : it.subjectDefinitionName, "holds");
    }
    for (const { via, target, ofSubject } of row.uses ?? []) {
      for (const box of ofSubject ? boxes : []) if (rows.get(`${box.id}#${ofSubject}`)?.kind === "attribute") add(row.id, `${box.id}#${ofSubject}`, "arrow");
      const own = `${row.box}#${via}`;
      if (rows.has(own)) add(row.id, own, "uses");
      for (const it of target ? (rows.get(own)?.subjects ?? []) : []) {
        const far = `${it.subjectDefinitionName}#${target}`;
        if (rows.has(far)) add(row.id, far, "arrow");
      }
    }
  }
  return { boxes, rows, edges: [...edges.values()] };
}

const omission = (box) => `+${box.omitted}`;

function measure(boxes) {
  const pen = document.createElement("canvas").getContext("2d");
  pen.font = FONT;
  const width = (text) => pen.measureText(text).width;
  for (const box of boxes) {
    const widest = Math.max(width(box.id) * 1.15 + (box.omitted ? width(omission(box)) + SIDE : 0), ...box.rows.map((row) => width(row.name) + width(shorten(row.says)) + 3 * SIDE));
    box.w = Math.ceil(widest + 2 * SIDE);
    box.h = HEAD + Math.max(box.rows.length, 0) * ROW + (box.rows.length > 0 ? 8 : 0);
  }
}

/** The path of an edge between two points at the sides of boxes. */
function way([x, y, side], [tx, ty, other], lanes = []) {
  if (side === other) {
    const pull = 16 + Math.min(34, Math.abs(ty - y) / 3);
    return `M${x},${y}C${x + side * pull},${y} ${tx + other * pull},${ty} ${tx},${ty}`;
  }
  let [d, at, height] = [`M${x},${y}`, x, y];
  const bend = (to, y) => {
    const pull = side * Math.max(30, Math.abs(to - at) / 2.2);
    d += `C${at + pull},${height} ${to - pull},${y} ${to},${y}`;
    [at, height] = [to, y];
  };
  for (const lane of lanes) {
    bend(lane.left, lane.y);
    d += `H${(at = lane.right)}`;
  }
  bend(tx, ty);
  return d;
}

function draw(graph) {
  const { boxes, rows, edges } = graph;
  measure(boxes);
  const boxOf = (end) => rows.get(end)?.box ?? end;
  const plan = layered(boxes, edges.filter((edge) => edge.kind === "holds").map((edge) => [boxOf(edge.from), boxOf(edge.to)]), { gapX: GAP_X, gapY: GAP_Y });
  const heights = new Map(boxes.flatMap((box) => [[box.id, HEAD / 2], ...box.rows.map((row, at) => [row.id, HEAD + at * ROW + ROW / 2 + 2])]));
  const point = (end, side) => {
    const it = plan.places.get(boxOf(end));
    return [MARGIN + it.x + (side > 0 ? it.w : 0), MARGIN + it.y + heights.get(end), side];
  };
  const path = ({ from, to, kind }) => {
    if (from === to) {
      const [x, y] = point(from, 1);
      return way([x, y - 6, 1], [x, y + 6, 1]);
    }
    if (kind === "uses") return way(point(from, -1), point(to, -1));
    const [a, b] = [plan.places.get(boxOf(from)), plan.places.get(boxOf(to))];
    if (a === b) return way(point(from, 1), point(to, 1));
    if (a.x === b.x) return way(point(from, 1), point(to, 1));
    const lanes = (plan.lanes.get(`${boxOf(from)} ${boxOf(to)}`) ?? []).map(({ left, right, y, h }) => ({ left: MARGIN + left, right: MARGIN + right, y: MARGIN + y + h / 2 }));
    return a.x < b.x ? way(point(from, 1), point(to, -1), lanes) : way(point(from, -1), point(to, 1));
  };
  const lines = edges.map((edge) => s("path", { class: `edge ${edge.kind}`, d: path(edge), "marker-end": `url(#${edge.kind})`, "data-from": edge.from, "data-to": edge.to }));
  const drawn = boxes.map((box) => drawBox(box, plan.places.get(box.id)));
  const marker = (id) => s("marker", { id, class: `tip ${id}`, viewBox: "0 0 8 8", refX: 7, refY: 4, markerWidth: 7, markerHeight: 7, orient: "auto" }, s("path", { d: "M0,0.8L7,4L0,7.2z" }));
  const [width, height] = [plan.width + 2 * MARGIN, plan.height + 2 * MARGIN];
  return s(
    "svg",
    { class: "graph", viewBox: `0 0 ${width} ${height}`, width, height, role: "group", "aria-label": "Graph of the schema" },
    s("defs", {}, ["holds", "uses", "arrow"].map(marker)),
    lines,
    drawn,
  );
}

function drawBox(box, { x, y, w, h: height }) {
  const row = (it, at) =>
    s(
      "g",
      { class: `row ${it.kind}`, "data-row": it.id, tabindex: 0, role: "button", "aria-description": `${it.kind} of ${box.id}: ${it.says}`, transform: `translate(0 ${HEAD + at * ROW + 2})` },
      s("rect", { x: 4, width: w - 8, height: ROW - 2, rx: 5 }),
      s("text", { x: SIDE, y: 16 }, it.name),
      s("text", { class: "says", x: w - SIDE, y: 16, "text-anchor": "end" }, shorten(it.says)),
    );
  return s(
    "g",
    { class: "box", "data-definition": box.id, transform: `translate(${MARGIN + x} ${MARGIN + y})` },
    s("rect", { class: "frame", width: w, height, rx: 9 }),
    s(
      "g",
      { class: "head", "data-type": box.id, tabindex: 0, role: "button", "aria-description": "type: show its neighbours" },
      s("rect", { x: 4, y: 3, width: w - 8, height: HEAD - 8, rx: 5 }),
      s("text", { class: "title", x: SIDE, y: 22 }, box.id),
      box.omitted > 0 && s("text", { class: "says", x: w - SIDE, y: 22, "text-anchor": "end" }, omission(box)),
    ),
    box.comment && s("title", {}, box.comment),
    box.rows.length > 0 && s("line", { x1: 0, x2: w, y1: HEAD - 2, y2: HEAD - 2 }),
    box.rows.map(row),
  );
}

/** All rows that a row depends on, and those that use it. */
function kin(graph, id) {
  const found = new Set([id]);
  const lit = new Set();
  const waiting = [id];
  while (waiting.length > 0) {
    const at = waiting.pop();
    for (const edge of graph.edges) {
      if (edge.from !== at) continue;
      lit.add(edge);
      if (!found.has(edge.to)) {
        found.add(edge.to);
        waiting.push(edge.to);
      }
    }
  }
  for (const edge of graph.edges) {
    if (edge.to !== id) continue;
    lit.add(edge);
    found.add(edge.from);
  }
  return { found, lit };
}

function detail(graph, id) {
  const row = graph.rows.get(id);
  const users = [...new Set(graph.edges.filter((edge) => edge.to === id).map((edge) => edge.from))];
  return h(
    "div",
    {},
    h("p", {}, h("code", { class: "big" }, id), quiet("span", ` ${row.kind}`)),
    h("p", {}, code(row.kind === "permission" ? `= ${row.says}` : `: ${row.says}`)),
    users.length > 0 && quiet("p", "used by ", users.map((it, at) => [at > 0 ? ", " : "", code(it)])),
  );
}

/** Makes rows selectable by pointer and keyboard. */
function enliven(svg, graph, panel) {
  const choose = (id) => {
    svg.classList.toggle("chosen", Boolean(id));
    const { found, lit } = id ? kin(graph, id) : { found: new Set(), lit: new Set() };
    const lines = new Set([...lit].map((edge) => `${edge.from} ${edge.to}`));
    for (const row of svg.querySelectorAll(".row")) {
      row.classList.toggle("lit", found.has(row.dataset.row));
      row.setAttribute("aria-pressed", String(row.dataset.row === id));
    }
    for (const box of svg.querySelectorAll(".box")) box.classList.toggle("lit", found.has(box.dataset.definition));
    for (const edge of svg.querySelectorAll(".edge")) edge.classList.toggle("lit", lines.has(`${edge.dataset.from} ${edge.dataset.to}`));
    panel.replaceChildren(id ? detail(graph, id) : quiet("p", "Select a relation or permission to see what it uses, and what uses it."));
  };
  let chosen;
  const toggle = (target) => {
    const id = target.closest?.(".row")?.dataset.row;
    chosen = id === chosen ? undefined : id;
    choose(chosen);
  };
  svg.addEventListener("click", (event) => toggle(event.target));
  svg.addEventListener("keydown", (event) => {
    if (event.key === "Enter" || event.key === " ") {
      event.preventDefault();
      toggle(event.target);
    } else if (event.key === "Escape") {
      chosen = undefined;
      choose(undefined);
    }
  });
  choose(undefined);
}

/** The text; a very long one without colours. */
function coloured(text) {
  const piece = (it) => (it.kind === "space" ? it.text : h("span", { class: it.kind }, it.text));
  const pieces = text.length > LONG_TEXT ? text : tokens(text).map(piece);
  return h("pre", { class: "source", tabindex: 0, "aria-label": "Text of the schema" }, code(pieces));
}

/** The chosen type: its text if that is given, and the types that lead to it. */
const aboutType = (type, users, source) => [
  h("div", { class: "beside" }, h("h2", {}, h("code", { class: "big" }, type)), h("a", { class: "chip", href: linkTo("relationships", { object: type }) }, "Its relationships")),
  source && coloured(source),
  users.length > 0 && h("p", { class: "chips" }, h("span", { class: "label" }, "Used by"), users),
];

const MEANINGS = { holds: "subject of a relation", uses: "part of a permission", arrow: "reached by an arrow, or at the subject" };
const legend = () =>
  h("p", { class: "legend quiet small" }, Object.entries(MEANINGS).map(([kind, text]) => h("span", {}, h("span", { class: `line ${kind}` }), text)));

/** The page. */
export function schemaPage(root, { values }) {
  const body = h("div", {}, quiet("p", "Reading the schema…"));
  root.classList.add("broad");
  root.append(h("h1", {}, "Schema"), body);
  const abort = new AbortController();
  const load = async () => {
    const [schema, { schemaText }] = await Promise.all(["/v1/schema/reflectschema", "/v1/schema/read"].map((path) => call(path, {}, { signal: abort.signal })));
    const graph = graphOf(schema, schemaText);
    const panel = h("section", { class: "panel", "aria-live": "polite", "aria-label": "Chosen" });
    const isLarge = graph.boxes.length > FEW_TYPES;
    const about = h("section", { id: "about" });
    const drawPart = (part) => {
      const svg = draw(part);
      enliven(svg, graph, panel);
      return svg;
    };
    const picture = browsable(graph, drawPart, (type, users) => {
      remember({ type });
      fillWith(about, type !== undefined && aboutType(type, users, isLarge && sourceOf(schemaText, type)));
    });
    const attributes = [...graph.rows.values()].filter((row) => row.kind === "attribute").length;
    const some = (value, word) => (value > 0 ? `, ${counted(value, word)}` : "");
    body.replaceChildren(
      h("p", { class: "lead" }, `${graph.boxes.length} definitions, ${graph.rows.size - attributes} relations and permissions${some(attributes, "attribute")}${some(schema.caveats?.length, "caveat")}.`),
      ...picture.elements,
      legend(),
      panel,
      about,
      h("details", { class: "text", open: !isLarge }, h("summary", {}, h("h2", {}, "Full schema")), coloured(schemaText)),
    );
    picture.begin(body, values.type);
  };
  load().catch((error) => {
    if (error.name === "AbortError") return;
    const none = error.reason === "SCHEMA_NOT_FOUND";
    body.replaceChildren(h("p", { class: none ? "notice" : "notice bad", role: "alert" }, none ? "There is no schema yet." : error.message));
  });
  return () => abort.abort();
}
