// Converts attribute values between their escaped form in object ids and the form that people type:
// `string:"R&D team"`.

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

/** `type:id` from what people type. A valid id is taken as it stands. */
export function escaped(text) {
  const [type, typed] = halves(text);
  if (!isValueType(type) || /^[\w/|+=-]*$/.test(typed)) return text;
  const value = /^".*"$/s.test(typed) ? JSON.parse(typed) : typed;
  const spell = (byte) => (/[\w/|+-]/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : `=${byte.toString(16).toUpperCase().padStart(2, "0")}`);
  return `${type}:${Array.from(new TextEncoder().encode(value), spell).join("") || "="}`;
}
