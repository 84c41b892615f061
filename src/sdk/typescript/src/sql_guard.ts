// Refuses SQL in which an OR or a NOT bypasses a filter, as in `FILTER AND a OR b`.

import { InvalidRequest } from './errors.js';

/** Stands for a filter's condition. PostgreSQL allows this character nowhere in a query. */
export const FILTER = '\0';

// Strings, quoted names, comments, and names after a dot, such as `mail.from`.
const NOT_SYNTAX = /\be'(?:[^'\\]|\\[\s\S])*'|'[^']*'|"[^"]*"|(\$\w*\$)[\s\S]*?\1|--.*|\/\*[\s\S]*?\*\/|\.\s*\w+/gi;
const INNERMOST_GROUP = /\(([^()]*)\)/;
const END_OF_CONDITION = /\b(?:select|(?<!distinct\s+)from|where|having|on|join|by|limit|union|when|then|else|returning)\b|[,;]/i;
const SELECTED_COLUMNS = /\bselect\b[\s\S]*?(?<!distinct\s+)\bfrom\b/gi;
const NEGATED_FILTER = new RegExp(`\\bnot\\s*${FILTER}`, 'gi');

export function refuseBypass(query: string): void {
  if (!query.includes(FILTER)) return;
  let rest = query.replace(NOT_SYNTAX, ' ').replace(/\[|\bcase\b/gi, '(').replace(/\]|\bend\b/gi, ')');
  while (INNERMOST_GROUP.test(rest)) {
    rest = rest.replace(INNERMOST_GROUP, (_, group: string) => {
      refuseInGroup(group);
      // Nothing outside a subquery or a CASE changes what its filter selects.
      return group.includes(FILTER) && !/^\s*(select|with)\b|\bwhen\b/i.test(group) ? FILTER : ' ';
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
