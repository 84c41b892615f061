// The playground: a schema, relationships and assertions side by side, which the node validates while they are typed. It gets the
// same file that "Save" gives, and keeps nothing of it.

import { call, keyring } from "./api.js";
import { count, h } from "./dom.js";
import { blank, compose, example, keep, kept, lastPart, load, mainOf, MAX_FILES, namesOf, pack, PARTS, request, schemaFileOf, unpack, withFiles } from "./draft.js";
import { Editor } from "./editor.js";
import { linkTo, remember } from "./link.js";

const VALIDATE = "/quorate/v1/validate";
/** The pause in typing after which the text is validated. */
const PAUSE = 250;
const TIMEOUT_MS = 5000;
/** How often a node is asked that is busy with somebody else's text. */
const TRIES = 5;

const TITLES = {
  false: { schema: "Schema", relationships: "Relationships", assertions: "Assertions" },
  true: { schema: "Model", relationships: "Tuples", assertions: "Tests" },
};

const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
const button = (id, text, onclick, label) => h("button", { id, type: "button", class: "quiet", onclick, "aria-label": label }, text);

async function validate(body) {
  for (let tries = 1; ; tries++) {
    try {
      return await call(VALIDATE, body, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    } catch (error) {
      if (error.http !== 429 || tries === TRIES) throw error;
      await new Promise((resolve) => setTimeout(resolve, tries * PAUSE));
    }
  }
}

/** The answer in a few words, and their tone. */
function verdictOf({ problemCount, warnings, evaluated, assertions }) {
  const warned = warnings.length > 0 ? `, ${counted(warnings.length, "warning")}` : "";
  if (problemCount > 0) return ["bad", `${counted(problemCount, "problem")}${warned}${evaluated ? "" : "; no assertion was checked"}`];
  const holds = assertions === 0 ? "Valid, without assertions" : assertions === 1 ? "The assertion holds" : `All ${count(assertions)} assertions hold`;
  return [warned ? "warn" : "good", holds + warned];
}

function save(name, text) {
  const href = URL.createObjectURL(new Blob([text.endsWith("\n") ? text : `${text}\n`], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** The draft of files that were opened together. */
async function opened(files) {
  const { file, isYaml } = mainOf(files);
  const others = files.filter((other) => other !== file);
  if (!isYaml) {
    const openfga = /\.(fga|mod|json)$/i.test(file.name) || /^model\s/m.test(file.text);
    return { ...blank(openfga), schema: file.text, files: others };
  }
  const { sections, problems } = await validate({ files: [file], split: true });
  if (!sections) throw new Error(`${file.name}${problems[0].line ? `, line ${problems[0].line}` : ""}: ${problems[0].message}`);
  return withFiles({ ...blank(false), ...sections, name: file.name }, others);
}

class Playground {
  draft = undefined;
  /** By the name of a part, or by one of `draft.files`. */
  editors = new Map();
  /** Counts the changes, so that an answer about an earlier text is not shown. */
  version = 0;
  isAsking = false;
  isClosed = false;
  timer = undefined;

  constructor(root) {
    this.language = h("select", { id: "play-language", onchange: () => this.replace(example(this.language.value === "openfga"), "This is the example.") },
      h("option", { value: "spicedb" }, "SpiceDB"),
      h("option", { value: "openfga" }, "OpenFGA"),
    );
    this.said = h("p", { class: "said", role: "status" });
    this.panes = h("div", { class: "panes" });
    this.files = h("div", { class: "panes" });
    this.verdict = h("p", { class: "verdict", role: "status" });
    this.commands = h("code");
    this.saving = h("div", { class: "tools" });
    root.classList.add("broad", "playground");
    root.append(
      h("h1", {}, "Playground"),
      h("p", { class: "lead" }, "Try a schema with relationships of your own. The node evaluates them in memory, and keeps nothing."),
      h("div", { class: "tools" },
        h("label", { for: "play-language" }, "Language"),
        this.language,
        button("play-live", "Load the live schema", () => this.attempt(() => this.loadLive())),
        this.picker("play-open", "Open…", async (files) => this.replace(await opened(files), `Opened ${files.map(({ name }) => name).join(", ")}.`)),
        this.picker("play-add", "Add files that it names…", (files) => this.add(files)),
        button("play-link", "Copy link", () => this.attempt(() => this.copyLink())),
      ),
      this.said,
      h("div", {}, this.panes, this.files, this.verdict),
      h("h2", {}, "Take it to the cluster"),
      this.saving,
      h("pre", { class: "source commands", tabindex: 0, role: "region", "aria-label": "Commands" }, this.commands),
    );
  }

  async begin(text) {
    const linked = text && (await unpack(text).catch(() => undefined));
    if (this.isClosed) return;
    this.show(linked || kept() || example(false));
    if (text && !linked) this.say("bad", "The text of this link is damaged, and was not opened. Was it cut off?");
    this.validate();
  }

  close() {
    this.isClosed = true;
    clearTimeout(this.timer);
    if (this.draft) keep(this.draft);
    // The way back leads to what is kept, which may be newer than the last link.
    document.querySelector('#nav [data-page="playground"]')?.setAttribute("href", linkTo("playground"));
  }

  /** A button that asks for files, and passes their texts to `take`. */
  picker(id, text, take) {
    const chosen = () =>
      this.attempt(async () => {
        const files = [...input.files];
        input.value = "";
        if (files.length >= MAX_FILES) throw new Error(`Choose fewer than ${MAX_FILES} files.`);
        if (files.length > 0) await take(await Promise.all(files.map(load)));
      });
    const input = h("input", { id: `${id}-files`, type: "file", multiple: true, hidden: true, onchange: chosen });
    return [button(id, text, () => input.click()), input];
  }

  async attempt(action) {
    try {
      await action();
    } catch (error) {
      this.say("bad", error.message);
    }
  }

  say(tone, ...content) {
    this.said.className = `said ${tone}`;
    this.said.replaceChildren(...content);
  }

  async loadLive() {
    const { schemaText } = await call("/v1/schema/read", {}, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    const draft = { ...blank(/^model\s/.test(schemaText)), schema: schemaText };
    // Your own tests stay; those of the example would only fail.
    const isOwn = (part) => draft.openfga === this.draft.openfga && this.draft[part] !== example(draft.openfga)[part];
    for (const part of ["relationships", "assertions", "files"].filter(isOwn)) draft[part] = this.draft[part];
    this.replace(draft, "This is the live schema. Changes here do not reach it.");
  }

  add(files) {
    this.replace(withFiles(this.draft, files), `Added ${files.map(({ name }) => name).join(", ")}.`);
  }

  async copyLink() {
    if (!(await this.link())) throw new Error("A link holds 8 KiB, and this is more even when it is compressed: send the saved file.");
    // Browsers keep the clipboard from pages without TLS.
    const isCopied = await navigator.clipboard?.writeText(location.href).then(() => true, () => false);
    this.say("", isCopied ? "The link is copied." : "Copy the address of this page.", " It holds these texts, and no key.");
  }

  /** Puts the draft into the address. Returns whether it fits. */
  async link() {
    const text = await pack(this.draft);
    return !this.isClosed && remember({ text });
  }

  /** Shows another draft, and offers the way back. */
  replace(draft, news) {
    if (this.isClosed) return;
    const before = this.draft;
    this.show(draft);
    const undo = () => {
      this.replace(before, "Undone.");
      this.editors.get("schema").field.focus();
    };
    this.say("", `${news} `, button("play-undo", "Undo", undo));
    this.changed(0);
  }

  show(draft) {
    this.draft = { ...draft, files: draft.files.map((file) => ({ ...file })) };
    const { openfga, files } = this.draft;
    this.language.value = openfga ? "openfga" : "spicedb";
    this.editors.clear();
    const kinds = { schema: "schema", relationships: openfga ? "yaml" : "lines", assertions: "yaml" };
    const part = (name) => {
      const title = [TITLES[openfga][name], name === "schema" && draft.schemaFile && h("code", {}, draft.schemaFile)];
      const onInput = (text) => (this.draft[name] = text);
      return this.pane(name, title, { id: `play-${name}`, kind: kinds[name], text: draft[name], placeholder: example(openfga)[name], onInput });
    };
    const file = (it, at) => {
      const remove = () => {
        this.replace({ ...this.draft, files: files.filter((other) => other !== it) }, `Removed ${it.name}.`);
        this.said.querySelector("button").focus();
      };
      const tools = [button(undefined, "Save", () => save(lastPart(it.name), it.text), `Save ${it.name}`), button(undefined, "Remove", remove, `Remove ${it.name}`)];
      const kind = /\.(zed|fga)$/i.test(it.name) ? "schema" : "yaml";
      return this.pane(it, h("code", {}, it.name), { id: `play-file-${at}`, kind, text: it.text, onInput: (text) => (it.text = text) }, tools);
    };
    this.panes.replaceChildren(...PARTS.map(part));
    this.files.replaceChildren(...files.map(file));
    this.showCommands();
  }

  pane(key, title, options, tools) {
    const onInput = (text) => {
      options.onInput(text);
      this.changed(PAUSE);
    };
    const editor = new Editor({ ...options, onInput });
    this.editors.set(key, editor);
    return h("section", { class: "pane" }, h("header", {}, h("label", { for: options.id }, title), tools), editor.element);
  }

  showCommands() {
    const { whole, schema } = namesOf(this.draft);
    const store = keyring.store() ? ` --store ${keyring.store()}` : "";
    const steps = [
      ["Run these tests, as your CI can.", `validate ${whole}`],
      ["Compare with the live schema, and find relationships that would not fit.", `schema diff ${schema}${store}`],
      ["Evaluate live checks with both, without changing an answer.", `schema shadow start ${schema}${store}`],
      ["Write it.", `schema write ${schema}${store}`],
    ];
    const named = schemaFileOf(this.draft);
    const key = `${whole} ${schema} ${named}`;
    if (this.commands.dataset.of === key) return;
    this.commands.dataset.of = key;
    this.commands.replaceChildren(...steps.flatMap(([why, command]) => [h("span", { class: "comment" }, `# ${why}\n`), `quorate ${command}\n`]));
    this.saving.replaceChildren(
      button("play-save", `Save ${whole}`, () => save(whole, compose(this.draft).text)),
      button("play-save-schema", `Save ${schema}`, () => save(schema, this.draft.schema)),
      named && h("p", { class: "quiet small" }, "The first names the second as ", h("code", {}, named), ": save both."),
    );
  }

  changed(pause) {
    this.version += 1;
    this.verdict.ariaBusy = "true";
    clearTimeout(this.timer);
    this.timer = setTimeout(() => {
      keep(this.draft);
      this.link();
      this.showCommands();
      this.validate();
    }, pause);
  }

  /** Asks the node, one call at a time, until the answer is about the newest text. */
  async validate() {
    if (this.isAsking) return;
    this.isAsking = true;
    this.verdict.ariaBusy = "true";
    const version = this.version;
    const { files, locate } = request(this.draft);
    const answer = await validate({ files }).catch((error) => ({ error }));
    this.isAsking = false;
    if (this.isClosed) return;
    if (version !== this.version) return this.validate();
    const finding = (tone) => (problem) => {
      // The mark shows the column.
      const message = problem.message.replace(/^(schema|model), column \d+: /, "");
      return { ...locate(problem), column: problem.column, message, tone };
    };
    const findings = answer.error ? [] : [...answer.problems.map(finding("bad")), ...answer.warnings.map(finding("warn"))];
    for (const [key, editor] of this.editors) editor.mark(findings.filter(({ where }) => where === key));
    const [tone, words] = answer.error ? ["open", `Not judged: ${answer.error.message}`] : verdictOf(answer);
    const first = findings[0];
    const action = answer.error
      ? button("play-again", "Try again", () => this.validate())
      : first && button("play-first", "Show", () => this.editors.get(first.where).select(first.line, first.column), "Show the first");
    this.verdict.className = `verdict ${tone}`;
    this.verdict.replaceChildren(h("span", {}, words), action ?? "");
    this.verdict.ariaBusy = "false";
  }
}

export function playgroundPage(root, { values }) {
  const playground = new Playground(root);
  playground.begin(values.text);
  return () => playground.close();
}
