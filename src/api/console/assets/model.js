// OpenFGA models, in the one form in which a node writes them: words to colour, and what each relation is made of.

const TOKEN = /(?<string>"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*')|(?<name>[A-Za-z_][A-Za-z0-9_./-]*)|(?<mark>\S)|(?<space>\s+)/g;

const KEYWORDS = new Set(["model", "schema", "type", "relations", "define", "or", "and", "but", "not", "from", "with", "condition"]);

const OPERATORS = ["or", "and", "but", "not"];

/** How such a text is cut into pieces; `undefined` for a schema in the other language. */
export const wordsOf = (text) => (/^model\s/.test(text) ? { TOKEN, KEYWORDS } : undefined);

/** One of the subjects that can be written: `group#member with near`. */
function subject(text) {
  const [who, caveat = ""] = text.split(" with ");
  const [type, relation = ""] = who.split("#");
  const isAll = type.endsWith(":*");
  return {
    subjectDefinitionName: isAll ? type.slice(0, -2) : type,
    optionalRelationName: relation,
    isPublicWildcard: isAll,
    optionalCaveatName: caveat,
  };
}

/** What an expression names: relations of its own type, and those that `from` leads to. */
function uses(text) {
  const words = text.split(/[\s()]+/).filter((word) => word && !OPERATORS.includes(word));
  const found = [];
  for (let at = 0; at < words.length; at++) {
    if (words[at + 1] === "from") {
      found.push({ via: words[at + 2], target: words[at] });
      at += 2;
    } else {
      found.push({ via: words[at] });
    }
  }
  return found;
}

/** For `type#relation` its expression, what that uses, and whom the relation itself can hold. */
export function relationsOf(text) {
  const all = new Map();
  let type;
  for (const line of text.split("\n")) {
    type = /^type (\S+)/.exec(line)?.[1] ?? type;
    const [, name, expression] = /^\s+define (\S+): (.*)$/.exec(line) ?? [];
    if (!name) continue;
    const [written = "", subjects = ""] = /\[([^\]]*)\]/.exec(expression) ?? [];
    all.set(`${type}#${name}`, {
      text: expression,
      uses: uses(expression.replace(written, "")),
      subjects: subjects.split(", ").filter(Boolean).map(subject),
    });
  }
  return all;
}
