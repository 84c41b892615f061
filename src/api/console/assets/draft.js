// The draft (the content of the playground): its parts, the file that they make, and its conversion to a link and from
// files.
//
// A draft is `{ openfga, name, schema, schemaFile, relationships, assertions, invariants, check, compares, files }`. `name` is that
// of the opened file, and `schemaFile` the one under which it names its schema, if any. `files` are those that it names besides,
// as `{ name, text }`. `check` is the user's own, and `compares` says whether the difference to the live schema is shown.

/** What a node takes in one call. */
export const MAX_BYTES = 1 << 20;
export const MAX_FILES = 100;

export const PARTS = ["schema", "relationships", "assertions", "invariants"];
export const TEXTS = ["name", "schemaFile", "check", ...PARTS];

export const blank = (openfga) => ({ openfga, ...Object.fromEntries(TEXTS.map((field) => [field, ""])), compares: false, files: [] });

const SPICEDB = {
  schema: `definition user {}

definition folder {
  relation viewer: user
}

definition document {
  relation parent: folder
  relation owner: user
  permission view = owner + parent->viewer
}`,
  relationships: `document:plan#owner@user:ada
document:plan#parent@folder:team
folder:team#viewer@user:emil`,
  assertions: `assertions:
  assertTrue:
    - document:plan#view@user:ada
    - document:plan#view@user:emil
  assertFalse:
    - document:plan#view@user:eva`,
  invariants: `invariants:
  # Proved for any relationships: owners can view.
  - "document: owner => view"`,
};

const OPENFGA = {
  schema: `model
  schema 1.1

type user

type document
  relations
    define owner: [user]
    define viewer: [user] or owner`,
  relationships: `tuples:
  - user: user:ada
    relation: owner
    object: document:plan`,
  assertions: `tests:
  - name: owners can view
    check:
      - user: user:ada
        object: document:plan
        assertions:
          viewer: true`,
  invariants: `invariants:
  # Proved for any tuples: owners can view.
  - "document: owner => viewer"`,
};

export const example = (openfga) => ({ ...blank(openfga), ...(openfga ? OPENFGA : SPICEDB) });

export const lastPart = (path) => path.split("/").at(-1);

/** The name under which the schema is a file of its own; empty if it stands in the YAML, where it cannot name other files. */
export function schemaFileOf({ openfga, schema, schemaFile }) {
  if (schemaFile) return schemaFile;
  if (openfga) return /^contents:/m.test(schema) ? "fga.mod" : "";
  return /^[ \t]*import[ \t]+["']/m.test(schema) ? "schema.zed" : "";
}

/** The names of the saved files. They stand in commands and may come from a link, so only plain ones are taken. */
export function namesOf(draft) {
  const plain = (name, otherwise) => (/^\w[\w.-]*$/.test(name) ? name : otherwise);
  const ending = draft.openfga ? ".fga.yaml" : ".yaml";
  // The ending tells `quorate validate` the kind of the file.
  const stem = draft.name.replace(/(\.fga)?\.(ya?ml|json)$/i, "");
  const whole = draft.name.endsWith(ending.replace("yaml", "yml")) ? draft.name : stem + ending;
  return {
    whole: plain(whole, `playground${ending}`),
    schema: plain(lastPart(schemaFileOf(draft)), draft.openfga ? "model.fga" : "schema.zed"),
  };
}

/** The name that a file has above `line`, where the tabs of SpiceDB's playground, and a plain list of invariants, have none. */
function omittedName(part, line) {
  if (part === "invariants" && /^\s*- /.test(line)) return "invariants";
  if (/^\s*["']?assert(True|False|Caveated)\b/.test(line)) return "assertions";
  return /^["']?[\w/]+:\S+#\w+["']?:/.test(line) ? "validation" : "";
}

/** The draft as one YAML file: its text, and for each of its lines the place in the draft, as `{ where, line }`. */
export function compose(draft) {
  const lines = [];
  const places = [];
  const put = (text, where, line = 0) => {
    lines.push(text);
    places.push({ where, line });
  };
  const linesOf = (part) => (draft[part] ? draft[part].split("\n") : []);
  const block = (key, part) => {
    // YAML takes the indentation from the first line, unless it is told.
    put(`${key}: |${/^\s/.test(draft[part]) ? 2 : ""}-`, part);
    linesOf(part).forEach((line, at) => put(line && `  ${line}`, part, at + 1));
  };
  const yaml = (part) => {
    let above;
    linesOf(part).forEach((line, at) => {
      const beginsMember = (above === undefined ? /^\s*[^\s#]/ : /^[^\s#-]/).test(line);
      const name = beginsMember ? omittedName(part, line) : above;
      if (name && name !== above) put(`${name}:`, part, at + 1);
      above = name;
      put(name && line ? `  ${line}` : line, part, at + 1);
    });
  };
  const file = schemaFileOf(draft);
  if (file) put(`${draft.openfga ? "model_file" : "schemaFile"}: ${JSON.stringify(file)}`, "schema");
  else block(draft.openfga ? "model" : "schema", "schema");
  if (draft.openfga) yaml("relationships");
  else block("relationships", "relationships");
  yaml("assertions");
  yaml("invariants");
  return { text: `${lines.join("\n").trimEnd()}\n`, places };
}

/** The draft of the sections of a file. A node leaves invariants and assumptions among the assertions. */
export function fromSections({ openfga, schema, schemaFile, relationships, assertions }) {
  const draft = { ...blank(openfga), schema, schemaFile, relationships };
  // A member begins with its name, or with the comments above it.
  for (const member of assertions.split(/^(?<!^#.*\n)(?=(?:#.*\n)*\w)/m)) {
    draft[/^(invariants|assumptions):/m.test(member) ? "invariants" : "assertions"] += member;
  }
  return draft;
}

/**
 * The files of the call, and `locate`, which finds a problem of the answer in the draft: `{ where, line }`, with the name of a
 * part or one of `draft.files`, and 0 for no line.
 */
export function request(draft) {
  const { text, places } = compose(draft);
  const [name, schemaFile] = [namesOf(draft).whole, schemaFileOf(draft)];
  const schema = schemaFile && draft.schema ? [{ name: schemaFile, text: draft.schema }] : [];
  const locate = ({ file, line = 0 }) => {
    if (file !== name) return { where: file === schemaFile ? "schema" : (draft.files.find((it) => it.name === file) ?? "schema"), line };
    return places[Math.min(line, places.length) - 1] ?? { where: "schema", line: 0 };
  };
  return { files: [{ name, text }, ...schema, ...draft.files.map((file) => ({ ...file }))], locate };
}

/** The draft in a value that anybody may have written. Throws if there is none. */
export function read(value) {
  // Links of earlier versions have neither.
  const found = { invariants: "", check: "", ...value };
  const text = (value) => {
    if (typeof value !== "string") throw new TypeError("no text");
    return value.replace(/\r\n?/g, "\n");
  };
  const draft = { ...blank(found.openfga === true), compares: found.compares === true };
  for (const field of TEXTS) draft[field] = text(found[field]);
  draft.files = found.files.slice(0, MAX_FILES).map((file) => ({ name: text(file.name), text: text(file.text) }));
  return draft;
}

/** The draft, compressed, in the characters of an address. */
export async function pack(draft) {
  const packed = new Blob([JSON.stringify(draft)]).stream().pipeThrough(new CompressionStream("deflate"));
  const bytes = new Uint8Array(await new Response(packed).arrayBuffer());
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** The reverse. Throws if the text is damaged, which its checksum shows, or stands for more than a node takes. */
export async function unpack(text) {
  const bytes = Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (character) => character.charCodeAt(0));
  const reader = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate")).pipeThrough(new TextDecoderStream()).getReader();
  let json = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    json += piece.value;
    if (json.length > 2 * MAX_BYTES) throw new RangeError("too long");
  }
  return read(JSON.parse(json));
}

/** A file that the user chose, as `{ name, text }`. Throws an error for people if it is not text, or too long. */
export async function load(file) {
  if (file.size > 2 * MAX_BYTES) throw new Error(`${file.name} is longer than the 1 MiB that a node takes: run quorate validate on it.`);
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2)] ?? "utf-8";
  try {
    return { name: file.name, text: new TextDecoder(encoding, { fatal: true }).decode(bytes).replace(/\r\n?/g, "\n") };
  } catch {
    throw new Error(`${file.name} is not text in UTF-8 or UTF-16: save it as UTF-8.`);
  }
}

/** Of files that were opened together, the one that names the others; `isYaml` if it has more than a schema. */
export function mainOf(files) {
  const isYaml = ({ name, text }) => !/\.(zed|fga|mod)$/i.test(name) && /(^|\{)\s*"?(schema|schemaFile|model|model_file)"?\s*:/m.test(text);
  const isNamed = (file) => files.some((other) => other !== file && other.text.includes(file.name));
  const isSchema = ({ name }) => /\.(zed|fga|mod)$/i.test(name);
  const file = files.find(isYaml) ?? files.find((it) => isSchema(it) && !isNamed(it)) ?? files.find(isSchema) ?? files[0];
  return { file, isYaml: isYaml(file) || /\.ya?ml$/i.test(file.name) };
}

/** The draft with these files added. They replace those of the same name. */
export function withFiles(draft, files) {
  const schema = files.find(({ name }) => name === lastPart(schemaFileOf(draft)));
  const others = draft.files.filter((old) => !files.some(({ name }) => name === old.name));
  return { ...draft, schema: schema?.text ?? draft.schema, files: [...others, ...files.filter((file) => file !== schema)] };
}
