// The playground: a schema, relationships, assertions and invariants, which the node validates while they are typed. It gets the
// same file that "Save" gives, and keeps nothing of it.

import { answerTo, checkOf, comparisonOf, findingsOf, remark, validate, verdictOf } from "./answers.js";
import { call, inStore, TIMEOUT_MS } from "./api.js";
import { code, fillWith, h } from "./dom.js";
import { blank, compose, example, fromSections, lastPart, load, mainOf, MAX_FILES, namesOf, pack, schemaFileOf, unpack, withFiles } from "./draft.js";
import { Editor } from "./editor.js";
import { withExample } from "./judgements.js";
import { linkTo, remember } from "./link.js";
import { isSame, Shelf } from "./shelf.js";

/** The pause in typing after which the text is validated. */
const PAUSE = 250;

const TITLES = {
  false: { schema: "Schema", relationships: "Relationships", assertions: "Assertions", invariants: "Invariants and assumptions" },
  true: { schema: "Model", relationships: "Tuples", assertions: "Tests", invariants: "Invariants and assumptions" },
};

/** What the empty field Check shows. */
const CHECKS = { false: "document:plan#view@user:emil", true: "document:plan#viewer@user:ada" };

const button = (id, text, onclick, label) => h("button", { id, type: "button", class: "quiet", onclick, "aria-label": label }, text);

async function liveSchema() {
  try {
    return (await call("/v1/schema/read", {}, { signal: AbortSignal.timeout(TIMEOUT_MS) })).schemaText;
  } catch (error) {
    throw error.reason === "SCHEMA_NOT_FOUND" ? new Error("This store has no schema yet. The commands at the end of this page write one.") : error;
  }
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
  return withFiles({ ...fromSections(sections), name: file.name }, others);
}

/** An earlier draft in a list: when it was replaced, its language, and its last types. */
function titleOf({ draft, time }) {
  const types = Array.from(draft.schema.matchAll(/^\s*(?:definition|type) +([\w/.-]+)/gm), ([, name]) => name);
  return [new Date(time).toLocaleTimeString(), draft.openfga ? "OpenFGA" : "SpiceDB", draft.name, types.slice(-4).join(", ")].filter(Boolean).join(" · ");
}

/** A box with an answer in a few words, and its reasons below. */
class Result {
  constructor(id, label, head) {
    this.words = h("p", { role: "status" });
    this.reasons = h("div", { class: "reasons", tabindex: 0, role: "region", "aria-label": label });
    this.element = h("div", { id, class: "result" }, head, this.words, this.reasons);
  }

  show(tone, words, ...reasons) {
    this.words.className = tone;
    // A screen reader says it again at each change.
    if (this.words.textContent !== words) this.words.textContent = words;
    fillWith(this.reasons, reasons);
    this.element.ariaBusy = "false";
  }
}

class Playground {
  /** By the name of a part, or by one of `draft.files`. */
  editors = new Map();
  /** Counts the changes, so that an answer about an earlier text is not shown. */
  version = 0;
  /** The version that was last asked about, and the texts whose difference to the live schema is shown. */
  asked = undefined;
  compared = undefined;
  isAsking = false;
  isClosed = false;
  timer = undefined;
  address = location.hash;
  keep = () => this.shelf.keep();

  get draft() {
    return this.shelf.draft;
  }

  constructor(root, store) {
    this.shelf = new Shelf(store.name);
    this.language = h("select", { id: "play-language", onchange: () => this.changeLanguage(this.language.value === "openfga") },
      h("option", { value: "spicedb" }, "SpiceDB"),
      h("option", { value: "openfga" }, "OpenFGA"),
    );
    this.earlier = h("dialog", { "aria-label": "Draft history" });
    this.query = h("input", { id: "play-check", spellcheck: "false", autocapitalize: "off", autocomplete: "off" });
    this.query.addEventListener("input", () => {
      this.draft.check = this.query.value;
      this.changed(PAUSE);
    });
    this.check = new Result("play-checked", "Explanation of the check", this.query);
    this.comparison = new Result("play-compared", "Differences");
    this.invariants = h("div");
    this.said = h("p", { class: "said", role: "status" });
    this.panes = h("div", { class: "panes tall" });
    this.files = h("div", { class: "panes" });
    this.verdict = h("p", { class: "verdict", role: "status" });
    this.commands = h("code");
    this.saving = h("div", { class: "tools" });
    const compare = () => {
      this.draft.compares = true;
      this.compared = undefined;
      this.changed(0);
    };
    const queries = h("div", { class: "panes queries" },
      h("section", { class: "pane" }, h("header", {}, h("h2", {}, "Difference to the live schema"), button("play-compare", "Compare", compare)), this.comparison.element),
      h("section", { class: "pane" }, h("header", {}, h("label", { for: "play-check" }, "Check")), this.check.element),
      this.invariants,
    );
    // A reload may come before the pause in typing.
    addEventListener("pagehide", this.keep);
    root.classList.add("broad", "playground");
    root.append(
      h("h1", {}, "Playground"),
      h("p", { class: "lead" }, "Try a schema with relationships of your own. The node evaluates them in memory, and keeps nothing."),
      h("div", { class: "tools" },
        h("label", { for: "play-language" }, "Language"),
        this.language,
        button("play-live", "Load the live schema", () => this.attempt(() => this.loadLive())),
        button("play-example", "Load the example", () => this.replace(example(this.draft.openfga), "This is the example.")),
        this.picker("play-open", "Open…", async (files) => this.replace(await opened(files), `Opened ${files.map(({ name }) => name).join(", ")}.`)),
        this.picker("play-add", "Add imported files…", (files) => this.add(files)),
        button("play-earlier", "Draft history…", () => this.showEarlier()),
        button("play-link", "Copy link", () => this.attempt(() => this.copyLink())),
      ),
      this.said,
      this.earlier,
      h("div", {}, this.panes, this.verdict, this.files, queries),
      h("h2", {}, "Deploy to the cluster"),
      this.saving,
      h("pre", { class: "source commands", tabindex: 0, role: "region", "aria-label": "Commands" }, this.commands),
    );
  }

  async begin(text) {
    // An entry of the browser's history is opened as a link only once. At a reload or a step back, what is kept may be newer.
    const isNew = text && !(this.draft && history.state?.wasOpened);
    const linked = isNew && (await unpack(text).catch(() => undefined));
    if (this.isClosed) return;
    history.replaceState({ wasOpened: true }, "");
    if (linked && this.draft && !isSame(linked, this.draft)) return this.replace(linked, "This is the draft from the link.");
    this.shelf.open(linked || this.draft || example(false), true);
    this.show();
    if (isNew && !linked) this.say("bad", "The draft in this link is damaged, and was not opened. Was it cut off?");
    // The address may be older than what is kept.
    if (text && !isNew) this.link();
    this.validate();
  }

  close() {
    this.isClosed = true;
    clearTimeout(this.timer);
    removeEventListener("pagehide", this.keep);
    this.keep();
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
    const schema = await liveSchema();
    const draft = { ...blank(/^model\s/.test(schema)), schema, compares: true };
    // Your own tests stay; those of the example would only fail.
    const isOwn = (part) => draft.openfga === this.draft.openfga && this.draft[part] !== example(draft.openfga)[part];
    for (const part of ["relationships", "assertions", "invariants", "check", "files"].filter(isOwn)) draft[part] = this.draft[part];
    this.replace(draft, "This is the live schema. Changes here do not reach it.");
  }

  changeLanguage(openfga) {
    const earlier = this.shelf.newest(openfga);
    this.replace(earlier ?? example(openfga), earlier ? "This is your last draft in this language." : "This is the example.");
  }

  showEarlier() {
    const item = (it) => {
      const open = () => {
        this.earlier.close();
        this.replace(it.draft, "This is the earlier draft.");
      };
      return h("li", {}, button(undefined, titleOf(it), open));
    };
    fillWith(this.earlier,
      h("h2", {}, "Draft history"),
      remark("Replaced drafts of this store are kept here, in this tab, until you sign out."),
      this.shelf.earlier.length > 0 ? h("ul", {}, this.shelf.earlier.map(item)) : h("p", {}, "There are none yet."),
      button(undefined, "Close", () => this.earlier.close()),
    );
    this.earlier.showModal();
  }

  loadExample = (found) => {
    this.replace(withExample(this.draft, found), "The example is among the relationships now.", true);
    this.goToCheck();
  };

  explain = (check) => {
    this.query.value = this.draft.check = check;
    this.goToCheck();
    this.changed(0);
  };

  goToCheck() {
    this.check.element.scrollIntoView({ block: "nearest" });
    this.query.focus();
  }

  add(files) {
    this.replace(withFiles(this.draft, files), `Added ${files.map(({ name }) => name).join(", ")}.`);
  }

  async copyLink() {
    if (!(await this.link())) throw new Error("A link holds 8 KiB, and this is more even when it is compressed: send the saved file.");
    // Browsers keep the clipboard from pages without TLS.
    const isCopied = await navigator.clipboard?.writeText(location.href).then(() => true, () => false);
    this.say("", isCopied ? "The link is copied." : "Copy the address of this page.", " The link contains this draft, but not your key.");
  }

  /** Puts the draft into the address. Returns whether it fits. */
  async link() {
    const text = await pack(this.draft);
    // Another address may be about to open.
    if (this.isClosed || location.hash !== this.address) return false;
    const fits = remember({ text });
    this.address = location.hash;
    // The navigation leads to what is kept, which may become newer than this link.
    document.querySelector('#nav [data-page="playground"]')?.setAttribute("href", linkTo("playground"));
    this.keep();
    return fits;
  }

  /** Shows another draft, and offers the way back. `extendsIt` says that it has all that was typed. */
  replace(draft, news, extendsIt) {
    if (this.isClosed) return;
    const before = this.draft;
    this.shelf.open(draft, extendsIt);
    this.show();
    const undo = () => {
      this.replace(before, "Undone.");
      this.editors.get("schema").field.focus();
    };
    this.say("", `${news} `, button("play-undo", "Undo", undo));
    this.changed(0);
  }

  show() {
    const { draft } = this;
    const { openfga, files } = draft;
    this.language.value = openfga ? "openfga" : "spicedb";
    this.editors.clear();
    const kinds = { schema: "schema", relationships: openfga ? "yaml" : "lines", assertions: "yaml", invariants: "yaml" };
    const hints = example(openfga);
    const part = (name) => {
      const title = [TITLES[openfga][name], name === "schema" && draft.schemaFile && code(draft.schemaFile)];
      const onInput = (text) => (this.draft[name] = text);
      return this.pane(name, title, { id: `play-${name}`, kind: kinds[name], text: draft[name], placeholder: hints[name], onInput });
    };
    const file = (it, at) => {
      const remove = () => {
        this.replace({ ...this.draft, files: files.filter((other) => other !== it) }, `Removed ${it.name}.`);
        this.said.querySelector("button").focus();
      };
      const tools = [button(undefined, "Save", () => save(lastPart(it.name), it.text), `Save ${it.name}`), button(undefined, "Remove", remove, `Remove ${it.name}`)];
      const kind = /\.(zed|fga)$/i.test(it.name) ? "schema" : "yaml";
      return this.pane(it, code(it.name), { id: `play-file-${at}`, kind, text: it.text, onInput: (text) => (it.text = text) }, tools);
    };
    this.panes.replaceChildren(...["schema", "relationships", "assertions"].map(part));
    this.invariants.replaceChildren(part("invariants"));
    Object.assign(this.query, { value: draft.check, placeholder: CHECKS[openfga] });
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
    const steps = [
      ["Run these tests, as your CI can.", `quorate validate ${whole}`],
      ["Compare with the live schema, and find relationships that would not fit.", inStore(`schema diff ${schema}`)],
      ["Evaluate live checks with both, without changing an answer.", inStore(`schema shadow start ${schema}`)],
      ["Write the schema.", inStore(`schema write ${schema}`)],
    ];
    const named = schemaFileOf(this.draft);
    const key = `${whole} ${schema} ${named}`;
    if (this.commands.dataset.of === key) return;
    this.commands.dataset.of = key;
    this.commands.replaceChildren(...steps.flatMap(([why, command]) => [h("span", { class: "comment" }, `# ${why}\n`), `${command}\n`]));
    this.saving.replaceChildren(
      button("play-save", `Save ${whole}`, () => save(whole, compose(this.draft).text)),
      button("play-save-schema", `Save ${schema}`, () => save(schema, this.draft.schema)),
      named && h("p", { class: "quiet small" }, "The test file refers to the schema as ", code(named), ": save both."),
    );
  }

  changed(pause) {
    this.version += 1;
    this.wait();
    clearTimeout(this.timer);
    this.timer = setTimeout(() => {
      this.link();
      this.showCommands();
      this.validate();
    }, pause);
  }

  /** What a comparison depends on; undefined if none is wanted. */
  comparedTexts() {
    const { compares, openfga, schema, schemaFile, files } = this.draft;
    return compares ? JSON.stringify([openfga, schema, schemaFile, files]) : undefined;
  }

  /** Marks the answers that are about earlier texts. */
  wait() {
    this.verdict.ariaBusy = this.check.element.ariaBusy = "true";
    if (this.compared === this.comparedTexts()) return;
    this.compared = null;
    this.comparison.element.ariaBusy = "true";
  }

  /** Asks the node, one call at a time, until the answers are about the newest text. */
  async validate() {
    if (this.isAsking) return;
    this.isAsking = true;
    const isNewest = () => !this.isClosed && this.asked === this.version;
    while (!this.isClosed && !isNewest()) {
      this.asked = this.version;
      this.wait();
      const check = this.draft.check.trim();
      const answer = await answerTo(this.draft, check ? { check } : undefined).catch((error) => ({ error }));
      if (isNewest()) this.showAnswer(answer);
      if (isNewest()) await this.compare();
    }
    this.isAsking = false;
  }

  showAnswer(answer) {
    const findings = answer.error ? [] : findingsOf(answer, { explain: this.explain, load: this.loadExample });
    for (const [key, editor] of this.editors) editor.mark(findings.filter(({ where }) => where === key));
    if (this.draft.check.trim()) this.check.show(...(answer.error ? ["", "No answer"] : checkOf(answer)));
    else this.check.show("", "", remark("Write a check as an assertion, to see its answer and the reasons. Values for conditions follow it: ", code('with {"hour": 9}')));
    const [tone, words] = answer.error ? ["open", `Not judged: ${answer.error.message}`] : verdictOf(answer);
    const first = findings.find((it) => it.tone !== "good");
    const action = answer.error
      ? button("play-again", "Try again", () => this.changed(0))
      : first && button("play-first", "Show", () => this.editors.get(first.where).select(first.line, first.column), "Show the first");
    this.verdict.className = `verdict ${tone}`;
    this.verdict.replaceChildren(h("span", {}, words), action ?? "");
    this.verdict.ariaBusy = "false";
  }

  /** Compares in a call of its own, so that assertions and invariants take none of its time. */
  async compare() {
    const texts = this.comparedTexts();
    if (texts === undefined) this.comparison.show("", "", remark("Does this schema allow or deny anything that the live one does not, with any data? The answer is a proof, or an example."));
    else if (texts !== this.compared) {
      const draft = { ...this.draft, relationships: "", assertions: "", invariants: "" };
      const ask = async () => {
        const compareWith = await liveSchema();
        if (!compareWith) throw new Error("The live schema is empty.");
        return comparisonOf(await answerTo(draft, { compareWith }), this.loadExample);
      };
      const shown = await ask().catch((error) => ["", "Not compared", remark(error.message)]);
      if (texts !== this.comparedTexts()) return;
      this.comparison.show(...shown);
    }
    this.compared = texts;
  }
}

export function playgroundPage(root, { store, values }) {
  const playground = new Playground(root, store);
  playground.begin(values.text);
  return () => playground.close();
}
