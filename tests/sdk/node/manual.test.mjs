// Runs the JavaScript of docs/develop/typescript.md as one program. tests/filters/ runs such queries in PostgreSQL and Prisma.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';

const read = (path) => readFileSync(`${process.env.REPOSITORY}/${path}`, 'utf8');
const blocks = [...read('docs/develop/typescript.md').matchAll(/^```js\n(.*?)^```$/gms)].map(([, code]) => code);

test('the recipe for Prisma is the tested one', () => {
  assert.ok(read('tests/filters/drivers.mjs').includes(blocks.find((code) => code.includes('queryPlanToPrisma'))));
});

test('the examples do what the page says', async (t) => {
  const before = `
    export const printed = [], queries = [];
    const console = { log: (...words) => printed.push(words.join(' ')) };
    const pool = { query: async (query) => ({ rows: queries.push(query) }) };`;
  writeFileSync('page.mjs', [before, ...blocks, 'export { app, ids, stores };'].join('\n'));
  process.env.QUORATE_KEY = randomUUID();
  const { app, ids, printed, queries, stores } = await import('./page.mjs');

  for (const line of ['false', 'everybody except eve', 'note:9 banned user:eve', 'touch note:8'])
    assert.ok(printed.includes(line), line);
  assert.deepEqual(ids.toSorted(), ['10', '8', '9']);
  assert.ok(stores.some(({ name }) => name === 'acme'));
  assert.equal(queries.length, 2);
  for (const { text, values } of queries) {
    assert.deepEqual([...new Set(text.match(/\$\d+/g))].sort(), values.map((_, at) => `$${at + 1}`).sort(), text);
  }

  app.request.userId = 'eve';
  const server = app.listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const status = async (id) => (await fetch(`http://127.0.0.1:${server.address().port}/notes/${id}`)).status;
  assert.deepEqual(await Promise.all(['10', '9', '*', '9%23viewer'].map(status)), [200, 403, 400, 400]);
});
