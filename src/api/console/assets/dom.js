// Helpers that build DOM elements. Text is only ever set as text, so no name can become markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  append(element, children);
  return element;
}

function append(element, children) {
  for (const child of children.flat(Infinity)) {
    if (child === undefined || child === null || child === false) continue;
    element.append(child instanceof Node ? child : document.createTextNode(String(child)));
  }
}

/** An HTML element: `h("p", { class: "quiet", onclick: … }, "text", element, [more])`. */
export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

export const s = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

export const code = (...children) => h("code", {}, children);

export const quiet = (tag, ...children) => h(tag, { class: "quiet" }, children);

/** What went wrong; screen readers announce it. */
export const alarm = (...children) => h("p", { class: "notice bad", role: "alert" }, children);

/** A command to copy. A click or the Tab key selects all of it. */
export const command = (text) => h("code", { class: "command", tabindex: 0, onfocus: ({ target }) => getSelection().selectAllChildren(target) }, text);

/** A message, with the names that stand in backticks as code. */
export const quoted = (message) => message.split(/`([^`]+)`/).map((piece, at) => (at % 2 ? code(piece) : piece));

/** A table that scrolls sideways on a narrow screen. The columns `numbers` are aligned to the right. */
export function wideTable(label, names, rows, numbers = []) {
  const head = h("thead", {}, h("tr", {}, names.map((name) => h("th", { scope: "col", class: numbers.includes(name) && "number" }, name))));
  return h("div", { class: "wide-table", tabindex: 0, role: "region", "aria-label": label }, h("table", {}, head, h("tbody", {}, rows)));
}

export function fillWith(element, ...children) {
  element.replaceChildren();
  append(element, children);
}

/** Makes `old` like `fresh` with few changes, which keeps selection and focus. */
export function morph(old, fresh) {
  if (old.nodeType !== fresh.nodeType || old.nodeName !== fresh.nodeName) {
    old.replaceWith(fresh);
    return;
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of [...fresh.attributes]) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const wanted = [...fresh.childNodes];
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
  wanted.forEach((child, at) => (old.childNodes[at] ? morph(old.childNodes[at], child) : old.append(child)));
}

const LONG = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** 12,345. */
export const count = (value) => LONG.format(value);

/** A number of the API, which sends long ones as text, and omits 0. */
export const number = (text) => Number(text ?? 0);

/** 1 problem, 2 problems. */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export const percent = (value) => `${Math.round(value * 100)}%`;

/** A rate: 0, 0.4, 37, 1,200. */
export const rate = (value) => (value >= 10 || value === 0 ? count(value) : value.toFixed(1));

/** 80 ms, 1.4 s, 3 min. */
export function span(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 120_000) return `${(ms / 1000).toFixed(1)} s`;
  return `${Math.round(ms / 60_000)} min`;
}

/** 340 MiB, 1.2 GiB. */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const size = value / 1024 ** power;
  return `${size >= 10 ? count(size) : Number(size.toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}
