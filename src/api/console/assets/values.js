// Converts ids and attribute values between their escaped form and the form that people type: `user:ann@example.com`,
// `string:"R&D team"`.

import { keyring } from "./api.js";

const TYPES = new Set(["bool", "int", "uint", "double", "string", "timestamp", "duration", "ipaddress"]);

let hasAttributes = false;

/** Whether a type could be one of values. Only the schema's text tells: without `use attributes`, these are ordinary names. */
export const mayBeValueType = (type) => TYPES.has(type);

export const noteSchema = (text) => (hasAttributes = /^\s*use\s+attributes\b/m.test(text));

export const isValueType = (type) => hasAttributes && TYPES.has(type);

export const isAttribute = (relation) => isValueType(relation.subjectTypes?.[0]?.subjectDefinitionName);

const halves = (text) => /^([^:]*):?(.*)$/s.exec(text).slice(1);

export function unescaped(id) {
  try {
    return decodeURIComponent(id.replace(/=(?=[0-9A-F]{2})/g, "%"));
  } catch {}
}

/** `type:id` for people. Anything but a value stays as it is. */
export function plain(text) {
  const [type, id] = halves(text);
  const value = id === "=" ? "" : unescaped(id);
  if (!isValueType(type) || !id || value === undefined || id === "=unknown") return text;
  return `${type}:${/^[\w./|+:-]+$/.test(value) ? value : JSON.stringify(value)}`;
}

const spellByte = (byte) => (/[\w/|+-]/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : `=${byte.toString(16).toUpperCase().padStart(2, "0")}`);
const spell = (text) => Array.from(new TextEncoder().encode(text), spellByte).join("");

/** `type:id` or `type:id#relation` from what people type. A valid id is taken as it stands, as is every id in a store of OpenFGA. */
export function escaped(text) {
  const [type, typed] = halves(text);
  const [id, relation = ""] = isValueType(type) ? [typed] : /^(.*?)(#\w+)?$/s.exec(typed).slice(1);
  if (keyring.store().language !== "spicedb" || /^[\w/|+=-]*$/.test(id)) return text;
  if (isValueType(type)) return `${type}:${spell(/^".*"$/s.test(id) ? JSON.parse(id) : id) || "="}`;
  return id === "*" ? text : `${type}:${spell(id)}${relation}`;
}
