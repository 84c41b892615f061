// Refuses SQL in which an OR or a NOT bypasses a filter, as in `FILTER AND a OR b`.

import { InvalidRequest } from './errors.js';

/** Stands for a filter's condition. PostgreSQL allows this character nowhere in a query. */
export const FILTER = '\0';

// Strings, quoted names, comments, and names after a dot, such as `mail.from`.
const NOT_SYNTAX = /\be'(?:[^'\\]|\\[\s\S])*'|'[^']*'|"[^"]*"|(\$\w*\$)[\s\S]*?\1|--.*|\/\*[\s\S]*?\*\/|\.\s*\w+/gi;
// `note IS NULL OR note IN (…)`: a row without a note shows nothing that the filter forbids.
const OPTIONAL_REFERENCE = /(?<![\w."])([\w."]+)\s+is\s+null\s+or\s+(?=\1\s+in\b)/gi;
const INNERMOST_GROUP = /(\b(?:in|exists|any|some)\s*)?\(([^()]*)\)/i;
const END_OF_CONDITION = /\b(?:select|(?<!distinct\s+)from|where|having|on|join|by|limit|union|when|then|else|returning)\b|[,;]/i;
const SELECTED_COLUMNS = /\bselect\b[\s\S]*?(?<!distinct\s+)\bfrom\b/gi;
const NEGATED_FILTER = new RegExp(`\\bnot\\b\\s*(?:\\w+\\s*)?${FILTER}`, 'gi');

export function refuseBypass(query: string): void {
  if (!query.includes(FILTER)) return;
  let rest = query.replace(OPTIONAL_REFERENCE, '').replace(NOT_SYNTAX, ' ');
  rest = rest.replace(/\[|\bcase\b/gi, '(').replace(/\]|\bend\b/gi, ')');
  while (INNERMOST_GROUP.test(rest)) {
    rest = rest.replace(INNERMOST_GROUP, (_, predicate: string | undefined, group: string) => {
      refuseInGroup(group);
      // Nothing outside a CASE or a table's subquery changes what its filter selects. The subquery of IN or EXISTS is a condition.
      const isCondition = predicate !== undefined || !/^\s*(select|with)\b|\bwhen\b/i.test(group);
      return isCondition && group.includes(FILTER) ? FILTER : ' ';
    });
  }
  refuseInGroup(rest);
}

function refuseInGroup(group: string): void {
  // A filter in the list of columns selects no rows.
  const conditions = group.replace(SELECTED_COLUMNS, ' from ').split(END_OF_CONDITION);
  for (const condition of conditions.filter((it) => it.includes(FILTER))) {
    if (!condition.split(/\bor\b/i).every((branch) => branch.replace(NEGATED_FILTER, ' ').includes(FILTER))) {
      throw new InvalidRequest('an OR or a NOT would bypass the filter: combine a filter only by AND, and put `a OR b` into parentheses');
    }
  }
}
