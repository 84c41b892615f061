// Converts a query plan to a `where` of Prisma.
//
// If a query has too many parameters, Prisma splits its first longest list, runs one query for each part, and joins the
// results. Every banned row passes one of those queries. Three measures prevent that:
//
// 1. Each condition has a `notIn`, for which Prisma throws instead. But Prisma overlooks it in a relation's filter.
// 2. Lists are short, so splitting one rarely makes a query fit, and Prisma throws there too.
// 3. If splitting does make the query fit, the list of bans that gets split has a copy that stays whole.

import { InvalidRequest, QuorateError } from './errors.js';
import { ID_VARIABLE, type PlanOperand, type QueryPlan } from './filters.js';
import { invalid, requireArray, requireOptions } from './options.js';

/** Fits the `where` of every model. */
export interface PrismaWhere {
  AND: {}[];
}

export interface PrismaOptions {
  /** The `provider` of your datasource. MariaDB is `mysql`. */
  dialect: 'postgresql' | 'mysql' | 'sqlite';
  /** For `mysql`: the text fields whose collation is binary and does not pad. Other text fields are refused. */
  binaryCollation?: readonly string[];
}

const DIALECTS = ['postgresql', 'mysql', 'sqlite'];

/** Conditions without any list would need no measures, but are up to 100 times slower in PostgreSQL. */
const VALUES_PER_LIST = 32;

/** Prisma's names for each comparison, and for its negation. */
const COMPARISONS = new Map([
  ['eq', ['equals', 'not']],
  ['ne', ['not', 'equals']],
  ['lt', ['lt', 'gte']],
  ['le', ['lte', 'gt']],
  ['gt', ['gt', 'lte']],
  ['ge', ['gte', 'lt']],
]);

/** The `where` for a result of `queryPlan`. The `name` of each column is the name of its field in the model. */
export function toPrisma(plan: QueryPlan, options: PrismaOptions): PrismaWhere {
  const id = plan?.columnNames?.[ID_VARIABLE];
  if (id === undefined) throw invalid('the plan', 'a result of queryPlan()', plan);
  requireExactText(plan, options ?? {});
  const everyRow = { [id]: { notIn: [] } };
  if (plan.kind === 'KIND_CONDITIONAL') return { AND: [everyRow, toCondition(plan, plan.condition, false)] };
  // Prisma ignores an empty `OR` inside `AND`.
  return { AND: [plan.kind === 'KIND_ALWAYS_ALLOWED' ? everyRow : { [id]: { in: [] } }] };
}

/** Goes by the description of the table, so that the error does not depend on one user's permissions. */
function requireExactText(plan: QueryPlan, options: PrismaOptions): void {
  requireOptions(options, ['dialect', 'binaryCollation']);
  if (!DIALECTS.includes(options.dialect)) {
    throw invalid('the option `dialect` of toPrisma', `one of ${DIALECTS.join(', ')}`, options.dialect);
  }
  const binary = requireArray('binaryCollation', options.binaryCollation ?? []);
  const inexact = (plan.textColumns ?? Object.values(plan.columnNames ?? {})).filter((name) => !binary.includes(name));
  if (options.dialect !== 'mysql' || inexact.length === 0) return;
  throw new InvalidRequest(
    `by default, MySQL and MariaDB ignore case in ${inexact.join(', ')}, so Ann would get the rows of ann. Describe the type ` +
      'of a field that is no text; give a text a binary collation, and list it in `binaryCollation`; or use `$queryRaw`',
  );
}

function toCondition(plan: QueryPlan, node: PlanOperand | undefined, isNegated: boolean): object {
  if (!node || !('operator' in node) || node.operands.length === 0) throw unknownNode();
  const { operator, operands } = node;
  if (operator === 'not') return toCondition(plan, operands[0], !isNegated);
  if (operator === 'and' || operator === 'or') {
    return { [(operator === 'and') === isNegated ? 'OR' : 'AND']: operands.map((it) => toCondition(plan, it, isNegated)) };
  }
  const [field, value] = [toField(plan, operands[0]), toValue(operands[1])];
  if (operator === 'in' && Array.isArray(value)) {
    const lists = toShortLists(value);
    return isNegated
      ? { AND: [lists[0], ...lists].map((list) => ({ [field]: { notIn: list } })) }
      : { OR: lists.map((list) => ({ [field]: { in: list } })) };
  }
  const comparison = COMPARISONS.get(operator)?.[Number(isNegated)];
  if (!comparison) throw unknownNode();
  return { [field]: { [comparison]: value } };
}

/** At least one list. */
function toShortLists(values: unknown[]): unknown[][] {
  const length = Math.ceil(values.length / VALUES_PER_LIST) || 1;
  return Array.from({ length }, (_, at) => values.slice(at * VALUES_PER_LIST, (at + 1) * VALUES_PER_LIST));
}

function toField(plan: QueryPlan, node: PlanOperand | undefined): string {
  const variable = insideTimestamp(node) ?? node;
  const field = variable && 'name' in variable ? plan.columnNames?.[variable.name] : undefined;
  if (field === undefined) throw unknownNode();
  return field;
}

function toValue(node: PlanOperand | undefined): unknown {
  if (node && 'value' in node) return node.value;
  const time = insideTimestamp(node);
  if (!time || !('value' in time) || typeof time.value !== 'string') throw unknownNode();
  if (/\.\d{3}0*[1-9]/.test(time.value)) {
    throw new InvalidRequest(`Prisma would round the time ${time.value}: use whole milliseconds, or a filter in SQL`);
  }
  return new Date(time.value);
}

function insideTimestamp(node: PlanOperand | undefined): PlanOperand | undefined {
  return node && 'operator' in node && node.operator === 'timestamp' ? node.operands[0] : undefined;
}

function unknownNode(): QuorateError {
  return new QuorateError('the query plan has a node that this client cannot convert for Prisma: upgrade quorate-client');
}
