// Prints the examples of docs/develop/typescript.md as one program in TypeScript, with databases that record their queries.
import { readFileSync } from 'node:fs';

const page = readFileSync(`${process.env.REPOSITORY}/docs/develop/typescript.md`, 'utf8');
console.log(`
  export const printed: string[] = [], queries: object[] = [], wheres: object[] = [];
  const console = { log: (...words: unknown[]) => printed.push(words.join(' ')) };
  const pool = { query: async (query: { text: string; values: unknown[] }) => ({ rows: [queries.push(query)] }) };
  interface Where { AND?: Where | Where[]; archived?: boolean }
  const prisma = { note: { findMany: async (query: { where: Where; take?: number }) => [wheres.push(query.where)] } };`);
for (const [, code] of page.matchAll(/^```[jt]s\n(.*?)^```$/gms)) console.log(code);
console.log('export { app, ids, stores };');
