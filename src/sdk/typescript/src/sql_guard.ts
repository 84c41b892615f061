// Refuses SQL in which an OR or a NOT bypasses a filter, as in `FILTER AND a OR b`.

import { InvalidRequest } from './errors.js';

/** Stands for a filter's condition. PostgreSQL allows this character nowhere in a query. */
export const FILTER = '\0';

const QUOTED = /'[^']*'|"[^"]*"|--.*|\/\*[\s\S]*?\*\//g;
const INNERMOST_GROUP = /\(([^()]*)\)/;
const END_OF_CONDITION = /\b(?:select|(?<!distinct\s+)from|where|having|on|join|by|limit|union|when|then|else|returning)\b|[,;]/i;

export function refuseBypass(query: string): void {
  if (!query.includes(FILTER)) return;
  let rest = query.replace(QUOTED, ' ').replace(/\[|\bcase\b/gi, '(').replace(/\]|\bend\b/gi, ')');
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
  for (const condition of group.split(END_OF_CONDITION).filter((it) => it.includes(FILTER))) {
    const branches = condition.split(/\bor\b/i);
    if (branches.some((it) => !it.includes(FILTER) || it.split(FILTER).slice(0, -1).some((before) => /\bnot\s*$/i.test(before)))) {
      throw new InvalidRequest('an OR or a NOT would bypass the filter: combine a filter only by AND, and put `a OR b` into parentheses');
    }
  }
}
