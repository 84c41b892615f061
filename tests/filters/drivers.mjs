// Reads a query on each line, and prints the rows that it selects: SQL through node-pg, a plan through Prisma.
import { createInterface } from 'node:readline';
import { PlanKind, queryPlanToPrisma } from '@cerbos/orm-prisma';
import { PrismaPg } from '@prisma/adapter-pg';
import client from '@prisma/client';
import pg from 'pg';

const connectionString = process.env.DATABASE_URL;
const pool = new pg.Pool({ connectionString });
const models = new client.PrismaClient({ adapter: new PrismaPg({ connectionString }) });
const prisma = {};
const mapper = (name) => ({ field: name.split('.').at(-1), ...(name.endsWith('.ends') && { valueType: 'dateTime' }) });

const operand = ({ expression, variable, value }) =>
  expression ? { ...expression, operands: expression.operands.map(operand) } : variable ? { name: variable } : { value };

async function selected(filter) {
  const queryPlan = { kind: filter.kind, condition: filter.condition && operand(filter.condition) };
  const { kind, filters } = queryPlanToPrisma({ queryPlan, mapper });
  return kind === PlanKind.ALWAYS_DENIED ? [] : prisma.documents.findMany({ where: filters });
}

for await (const line of createInterface({ input: process.stdin })) {
  const { table, filter, sql } = JSON.parse(line);
  prisma.documents = models[table];
  const query = sql && `SELECT n FROM ${table} WHERE ${sql.condition}`;
  const rows = sql ? (await pool.query(query, sql.parameters)).rows : await selected(filter);
  console.log(JSON.stringify(rows.map((row) => row.n)));
}
await Promise.all([models.$disconnect(), pool.end()]);
