// Runs the examples of docs/develop/typescript.md, compiled to page.mjs. tests/filters/ runs such queries in real databases.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

const read = (path) => readFileSync(`${process.env.REPOSITORY}/${path}`, 'utf8');

test("each library's line is the tested one", () => {
  const tested = read('tests/services/node/libraries.mts').replace(/\s/g, '');
  const [table] = read('docs/develop/typescript.md').match(/^\| library .*?\n\n/ms);
  const lines = table.replace(/^\|.*?\|/gm, '').match(/`.+?`/g);
  assert.ok(lines.length >= 7);
  for (const line of lines) assert.ok(tested.includes(line.replace(/[\s`]/g, '')), line);
});

test('the examples do what the page says', async (t) => {
  process.env.QUORATE_KEY = randomUUID();
  const { app, ids, printed, queries, stores, wheres } = await import('./page.mjs');

  for (const line of ['false', 'everybody except eve', 'note:9 banned user:eve', 'touch note:8'])
    assert.ok(printed.includes(line), line);
  assert.deepEqual(ids.toSorted(), ['10', '8', '9']);
  assert.ok(stores.some(({ name }) => name === 'acme'));
  assert.match(JSON.stringify(wheres), /"ownerId":{"equals":"bob"}/);
  assert.equal(queries.length, 1);
  for (const { text, values } of queries) {
    assert.deepEqual([...new Set(text.match(/\$\d+/g))].sort(), values.map((_, at) => `$${at + 1}`).sort(), text);
  }

  app.response.locals = { userId: 'eve' };
  const server = app.listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const status = async (id) => (await fetch(`http://127.0.0.1:${server.address().port}/notes/${id}`)).status;
  assert.deepEqual(await Promise.all(['10', '9', '*', '9%23viewer'].map(status)), [200, 403, 400, 400]);
});
