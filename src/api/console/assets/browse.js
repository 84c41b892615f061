// Navigation in a graph: a type with what it leads to, step by step outwards; the types in groups; search and zoom. The
// caller says how the graph is drawn.

import { code, counted, fillWith, h, quiet } from "./dom.js";
import { groupsOf } from "./groups.js";

const STEP = 1.3;
const SMALLEST = 0.05;
const LARGEST = 2;
/** The smallest readable scale. */
const READABLE = 0.8;
/** A schema with more types opens at one of them. */
export const FEW_TYPES = 12;
/** The most types that are drawn because they lead to the chosen one. */
const MAX_USERS = 6;

const boxOf = (graph, end) => graph.rows.get(end)?.box ?? end;

/** For each type, the other types that its relations and permissions lead to. */
function targetsOf(graph) {
  const targets = new Map(graph.boxes.map(({ id }) => [id, []]));
  for (const edge of graph.edges) {
    const [from, to] = [boxOf(graph, edge.from), boxOf(graph, edge.to)];
    if (from !== to && targets.has(to) && !targets.get(from).includes(to)) targets.get(from).push(to);
  }
  return targets;
}

const usersOf = (targets, id) => [...targets.keys()].filter((type) => targets.get(type).includes(id));

/**
 * The part of the graph with a type, what it leads to in `steps` steps, and the first types that lead to it. Types at the rim
 * have only the rows that an edge touches.
 */
function around(graph, targets, id, steps) {
  const further = (types) => new Set([...types, ...[...types].flatMap((type) => targets.get(type))]);
  let inner = new Set([id]);
  for (let step = 1; step < steps; step++) inner = further(inner);
  const reached = further(inner);
  const users = usersOf(targets, id).slice(0, MAX_USERS);
  const edges = graph.edges.filter(({ from, to }) => inner.has(boxOf(graph, from)) || (users.includes(boxOf(graph, from)) && boxOf(graph, to) === id));
  const touched = new Set(edges.flatMap(({ from, to }) => [from, to]));
  const near = graph.boxes.filter((box) => reached.has(box.id) || users.includes(box.id));
  const boxes = near.map((box) => {
    const rows = inner.has(box.id) ? box.rows : box.rows.filter((row) => touched.has(row.id));
    return { ...box, rows, omitted: box.rows.length - rows.length };
  });
  return { boxes, rows: graph.rows, edges, hasMore: further(reached).size > reached.size };
}

/** Types whose names contain `words`: exact matches first, then prefixes. */
function matching(boxes, words) {
  const wanted = words.trim().toLowerCase();
  if (!wanted) return [];
  const rank = (id) => (id === wanted ? 0 : id.startsWith(wanted) ? 1 : id.includes(wanted) ? 2 : 3);
  const ranked = boxes.map(({ id }) => ({ id, rank: rank(id.toLowerCase()) })).filter((it) => it.rank < 3);
  return ranked.sort((a, b) => a.rank - b.rank).map(({ id }) => id);
}

const typeButton = (id) => h("button", { type: "button", class: "type", "data-type": id }, id);

/** The types in their groups, and the function that marks the chosen one and hides those that were not found. */
function outline(targets) {
  const group = ({ name, types }) => h("details", {}, h("summary", {}, name, quiet("span", types.length)), types.map(typeButton));
  const element = h("nav", { class: "outline", "aria-label": "Types" }, groupsOf(targets).map(group));
  const mark = (chosen, found) => {
    for (const details of element.children) {
      const buttons = [...details.querySelectorAll(".type")];
      for (const button of buttons) {
        button.hidden = Boolean(found) && !found.includes(button.dataset.type);
        button.ariaCurrent = button.dataset.type === chosen ? "true" : null;
      }
      details.hidden = buttons.every((button) => button.hidden);
      details.open = Boolean(found) || buttons.some((button) => button.ariaCurrent);
    }
    // Only the list moves, never the page.
    const [box, frame] = [element.querySelector("[aria-current]")?.getBoundingClientRect(), element.getBoundingClientRect()];
    if (box && !found && (box.top < frame.top || box.bottom > frame.bottom)) element.scrollBy(0, box.top - frame.top - frame.height / 2);
  };
  return { element, mark };
}

/**
 * The picture with its tools. `draw` makes an SVG of a graph, in which `data-type` marks what chooses a type. `shown(id,
 * users)` is told each choice, with buttons for the types that lead to it.
 */
export function browsable(graph, draw, shown) {
  const targets = targetsOf(graph);
  const isLarge = graph.boxes.length > FEW_TYPES;
  const types = isLarge ? outline(targets) : undefined;
  const canvas = h("div", { class: "canvas" });
  const state = h("p", { class: "quiet small", role: "status", id: "found" });
  const search = h("input", { id: "find", type: "search", autocomplete: "off", autocapitalize: "none", spellcheck: "false", placeholder: "Find a type", "aria-label": "Find a type" });
  let [svg, scale, chosen, steps] = [undefined, 1, undefined, 1];

  const zoom = (wanted) => {
    const { width, height } = svg.viewBox.baseVal;
    // Keeps the centre in place.
    const [x, y] = [(canvas.scrollLeft + canvas.clientWidth / 2) / scale, (canvas.scrollTop + canvas.clientHeight / 2) / scale];
    scale = Math.max(SMALLEST, Math.min(LARGEST, wanted));
    svg.setAttribute("width", width * scale);
    svg.setAttribute("height", height * scale);
    canvas.scrollTo(x * scale - canvas.clientWidth / 2, y * scale - canvas.clientHeight / 2);
  };
  const whole = () => Math.min(1, (canvas.clientWidth - 2) / svg.viewBox.baseVal.width, (canvas.clientHeight - 2) / svg.viewBox.baseVal.height);
  const boxFor = (id) => svg.querySelector(`[data-definition="${CSS.escape(id)}"]`);
  /** Brings a box into the middle; of one that is too large, its upper left corner. */
  const centre = (id) => {
    const [box, frame] = [boxFor(id).getBoundingClientRect(), canvas.getBoundingClientRect()];
    const margin = (size) => Math.max(8, (frame[size] - box[size]) / 2);
    canvas.scrollBy(box.left - frame.left - margin("width"), box.top - frame.top - margin("height"));
  };
  const say = (...words) => fillWith(state, words);
  const button = (name, label, onclick, id) => h("button", { type: "button", class: "quiet", id, "aria-label": label, title: label, onclick }, name);
  const further = button("Further out", undefined, () => further.ariaDisabled === "true" || show(chosen, steps + 1), "further");
  const all = button(`All ${graph.boxes.length}`, undefined, () => show(undefined), "all");

  /** Shows a type with its neighbours; without one, everything. */
  const show = (id, reach = 1) => {
    [chosen, steps, search.value] = [id, reach, ""];
    const part = id === undefined ? graph : around(graph, targets, id, steps);
    svg = draw(part);
    canvas.replaceChildren(svg);
    scale = 1;
    zoom(Math.max(READABLE, whole()));
    [further.ariaDisabled, all.ariaDisabled] = [String(!part.hasMore), String(id === undefined)];
    types?.mark(id);
    shown(id, id === undefined ? [] : usersOf(targets, id).map(typeButton));
    if (id === undefined) {
      // Boxes without incoming edges are at the left; the corner above may be empty.
      const left = (box) => box.getBoundingClientRect().left;
      const [first] = [...svg.querySelectorAll(".box")].sort((a, b) => left(a) - left(b));
      if (first) centre(first.dataset.definition);
      return say("Select a type to see it with its neighbours.");
    }
    centre(id);
    boxFor(id).classList.add("subject");
    const others = part.boxes.length - 1;
    say(code(id), ` and ${others === 1 ? "its neighbour" : `its ${others} neighbours`}`);
  };

  const look = () => {
    if (search.value.trim() === "") return show(chosen, steps);
    const found = matching(graph.boxes, search.value);
    types?.mark(chosen, found);
    for (const box of svg.querySelectorAll(".box")) box.classList.toggle("found", found.includes(box.dataset.definition));
    if (found.length === 0) return say("No type matches.");
    if (boxFor(found[0])) centre(found[0]);
    say(counted(found.length, "type"), ". Enter shows ", code(found[0]), ".");
  };
  const open = (event) => {
    event.preventDefault();
    const [first] = matching(graph.boxes, search.value);
    if (first) show(first);
  };
  const choose = (event) => {
    const id = event.target.closest?.("[data-type]")?.dataset.type;
    if (id === undefined || (event.type === "keydown" && event.key !== "Enter" && event.key !== " ")) return;
    event.preventDefault();
    show(id);
    // The focused element may have been removed with the old picture.
    if (!event.target.isConnected) boxFor(id).querySelector(".head").focus({ preventScroll: true });
  };
  search.addEventListener("input", look);

  const sizes = [button("−", "Smaller", () => zoom(scale / STEP)), button("+", "Larger", () => zoom(scale * STEP)), button("Fit", "Fit everything", () => zoom(whole()))];
  const tools = h("form", { class: "tools", role: "search", onsubmit: open }, search, h("span", { class: "zoom" }, further, all, sizes), state);
  /** The type with the most to say. */
  const richest = () => graph.boxes.reduce((best, box) => (box.rows.length > best.rows.length ? box : best)).id;
  return {
    elements: [tools, h("div", { class: isLarge ? "atlas" : "" }, types?.element, canvas)],
    /** Shows the first picture, and lets every `data-type` within `page` choose. */
    begin: (page, wanted) => {
      page.addEventListener("click", choose);
      page.addEventListener("keydown", choose);
      show(targets.has(wanted) ? wanted : isLarge ? richest() : undefined);
    },
  };
}
