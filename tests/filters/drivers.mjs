// Reads a query on each line, and prints the rows that it selects: SQL through node-pg, a plan through Prisma, or a filter
// that quorate-client requests. The manual quotes these recipes.
//
// drivers.py compares those rows with checks. Each filter is also put into one query with the table's previous filter, which
// must select the rows that both have selected alone. FILTER_LIBRARIES names a module with more libraries: see
// tests/services/node/.
import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { PlanKind, queryPlanToPrisma } from '@cerbos/orm-prisma';
import { PrismaPg } from '@prisma/adapter-pg';
import client from '@prisma/client';
import pg from 'pg';
import { Client, sql, toPrisma } from 'quorate-client';

const connectionString = process.env.DATABASE_URL;
const pool = new pg.Pool({ connectionString });
const models = new client.PrismaClient({ adapter: new PrismaPg({ connectionString }) });
const mapper = (name) => ({ field: name.split('.').at(-1), ...(name.endsWith('.ends') && { valueType: 'dateTime' }) });
const libraries = process.env.FILTER_LIBRARIES && (await import(process.env.FILTER_LIBRARIES));
let quorate;

const operand = ({ expression, variable, value }) =>
  expression ? { ...expression, operands: expression.operands.map(operand) } : variable ? { name: variable } : { value };
const attributes = Object.keys(models.optional.fields).map((name) => [`request.resource.attr.${name}`, name]);
const columnNames = { 'request.resource.id': 'id', ...Object.fromEntries(attributes) };
const toQueryPlan = ({ kind, condition }) => ({ kind, condition: condition && operand(condition), columnNames });
const toWhere = (plan) => toPrisma(plan, { dialect: 'postgresql' });

/** Plans keep the form that Cerbos' adapter takes. With long lists, Prisma gives wrong rows for its result. */
function throughCerbos(queryPlan) {
  const { kind, filters } = queryPlanToPrisma({ queryPlan, mapper });
  if (kind === PlanKind.ALWAYS_DENIED) return { id: { in: [] } };
  return kind === PlanKind.ALWAYS_ALLOWED ? {} : filters;
}

async function whereAll(requests, values) {
  const conditions = [];
  for (const request of requests) {
    const { sql } = await filterResources({ ...request, format: 'FILTER_FORMAT_POSTGRESQL', placeholderOffset: values.length });
    conditions.push(sql.condition);
    values.push(...(sql.parameters ?? []));
  }
  return conditions.join(' AND ');
}

async function permittedRows(table, requests, values) {
  return `(SELECT * FROM ${table} WHERE ${await whereAll(requests, values)}) AS ${table}`;
}

const filterResources = (request) => quorate.call('FilterResources', request);
const numbers = (rows) => rows.map((row) => row.n).sort((one, other) => one - other);
const inPostgres = async (...query) => numbers((await pool.query(...query)).rows);
/** Undefined if Prisma refuses the lists of the table `lengthy`. */
const inPrisma = (table, where) =>
  models[table].findMany({ where }).then(numbers, (error) => assert.ok(table === 'lengthy' && error.code === 'P2029', error));
const mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([name, it]) => [name, convert(it)]));

function toColumn(column) {
  const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(column).flatMap(([name, it]) => (it === null ? [] : [[camel(name), it]])));
}

function optionsOf({ id, columns, context }) {
  return { id: toColumn(id), columns: mapValues(columns, toColumn), context };
}

/** The request that an application without the package makes. */
function requestOf(line) {
  const { id, columns, context } = optionsOf(line);
  const stored = ({ name, type, ...rest }) => ({
    ...rest,
    ...(type && { type: `TYPE_${type.toUpperCase().replace('-', '_')}` }),
  });
  const [objectType, text] = line.subject;
  const objectId = text.replace(/[^\w/|+-]/gu, (c) => Buffer.from(c).toString('hex').toUpperCase().replace(/../g, '=$&'));
  const table = { idColumn: 'id', idType: stored(id), columns: Object.keys(columns), columnTypes: mapValues(columns, stored) };
  const subject = { object: { objectType, objectId } };
  return { resourceObjectType: line.type, permission: line.permission, subject, context, escapedIds: true, ...table };
}

const filterOf = (line, alias, dialect) =>
  quorate.filter(line.type, line.permission, line.subject, { ...optionsOf(line), alias, dialect });
/** `sql`, for a query whose text has the name of the table. */
const forTable = (table, { text, values }) => ({ text: text.replaceAll('TABLE', table), values });

async function compareLibraries(lines, rows) {
  const promises = lines.map((line) => filterOf(line));
  const filters = await Promise.all(promises);
  for (const [name, select] of Object.entries(libraries.IN_POSTGRESQL)) {
    assert.deepEqual(numbers(await select(lines[0].table, ...filters)), rows, `${name}: ${JSON.stringify(lines)}`);
    await assert.rejects(select(lines[0].table, promises[0], filters[1]), TypeError, `${name} without await`);
  }
}

/** For each way to query: the rows of one filter, and those of two in one query, by each recipe. */
const WAYS = {
  sql: {
    one: ({ table, sql }) => inPostgres(`SELECT n FROM ${table} WHERE ${sql.condition}`, sql.parameters),
    two: async () => [],
  },
  filter: {
    one: ({ table, filter }) => inPrisma(table, toWhere(toQueryPlan(filter))),
    two: async (table, lines) => [await inPrisma(table, { AND: lines.map(({ filter }) => toWhere(toQueryPlan(filter))) })],
  },
  package: {
    async one(line) {
      quorate?.close();
      quorate = new Client({ endpoints: line.package.endpoint, key: line.package.key, escapeIds: true, timeoutMs: 120_000 });
      const rows = await inPostgres(forTable(line.table, sql`SELECT n FROM TABLE WHERE n >= ${0} AND ${await filterOf(line)}`));
      if (line.table in models) {
        const plan = await quorate.queryPlan(line.type, line.permission, line.subject, optionsOf(line));
        for (const convert of line.table === 'lengthy' ? [toWhere] : [toWhere, throughCerbos]) {
          assert.deepEqual((await inPrisma(line.table, convert(plan))) ?? rows, rows, JSON.stringify(plan));
        }
      }
      if (libraries) {
        await compareLibraries([line, line], rows);
        if (line.table in models) {
          assert.deepEqual(numbers(await libraries.inSqlite(line.table, await filterOf(line, undefined, 'sqlite'))), rows);
        }
      }
      return rows;
    },
    async two(table, lines) {
      const [one, other] = [await filterOf(lines[0], 'a'), await filterOf(lines[1], 'b')];
      const joined = sql`SELECT a.n FROM TABLE a JOIN TABLE b ON a.n = b.n AND ${one} WHERE a.n >= ${0} AND ${other.into(sql)}`;
      const values = [0];
      const plain = `SELECT n FROM ${await permittedRows(table, lines.map(requestOf), values)} WHERE n < $1 OR n >= $1`;
      const rows = await inPostgres(forTable(table, joined));
      if (libraries) await compareLibraries(lines, rows);
      return [rows, await inPostgres(plain, values)];
    },
  },
};

const previous = new Map();
for await (const text of createInterface({ input: process.stdin })) {
  const line = JSON.parse(text);
  const way = Object.keys(WAYS).find((name) => line[name]);
  const rows = await WAYS[way].one(line);
  if (!rows) {
    console.log(JSON.stringify({ refused: 'too many parameters for Prisma' }));
    continue;
  }
  // A node with a deliberate bug has another endpoint.
  const series = `${way} ${line.table} ${line.package?.endpoint}`;
  const before = previous.get(series);
  for (const both of before ? await WAYS[way].two(line.table, [before.line, line]) : []) {
    if (!both) continue;
    assert.deepEqual(
      both,
      rows.filter((n) => before.rows.includes(n)),
      `two filters: ${JSON.stringify([before.line, line])}`,
    );
  }
  previous.set(series, { line, rows });
  console.log(JSON.stringify(rows));
}
await Promise.all([models.$disconnect(), pool.end(), libraries?.close()]);
