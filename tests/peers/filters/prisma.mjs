// Reads a list of plans, and prints the ids that Prisma selects for each, through Cerbos' adapter.
import { readFileSync } from 'node:fs';
import { PlanKind, queryPlanToPrisma } from '@cerbos/orm-prisma';
import { PrismaPg } from '@prisma/adapter-pg';
import client from '@prisma/client';

const prisma = new client.PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
const mapper = (name) => ({ field: name.split('.').at(-1), ...(name.endsWith('.ends') && { valueType: 'dateTime' }) });

const operand = ({ expression, variable, value }) =>
  expression ? { ...expression, operands: expression.operands.map(operand) } : variable ? { name: variable } : { value };

async function selected(filter) {
  const queryPlan = { kind: filter.kind, condition: filter.condition && operand(filter.condition) };
  const { kind, filters } = queryPlanToPrisma({ queryPlan, mapper });
  return kind === PlanKind.ALWAYS_DENIED ? [] : prisma.documents.findMany({ where: filters });
}

const pages = [];
for (const filter of JSON.parse(readFileSync(0, 'utf8'))) {
  pages.push((await selected(filter)).map((row) => row.id));
}
console.log(JSON.stringify(pages));
await prisma.$disconnect();
