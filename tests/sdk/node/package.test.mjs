// What JavaScript adds to the shared scenarios: modules, options without a compiler, promises, and Node's HTTP/2.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { connect as connectTcp } from 'node:net';
import { pipeline } from 'node:stream';
import { test } from 'node:test';
import { createServer as createTlsServer } from 'node:tls';
import { inspect, isDeepStrictEqual, promisify } from 'node:util';
import { runInNewContext } from 'node:vm';
import * as sdk from 'quorate-client';

const {
  Client,
  Denied,
  Everyone,
  InvalidRequest,
  PreconditionFailed,
  Unavailable,
  everyone,
  matching,
  members,
  mustExist,
  sql,
  touch,
  value,
} = sdk;

const SCHEMA = `
use attributes
use expiration
caveat is_account(account int, wanted int) { account == wanted }
definition user {}
definition group { relation member: user }
definition note {
    relation viewer: user | user:* | group#member | user with is_account | user with expiration
    relation banned: user
    attribute weight: double
    attribute label: string
    attribute due: timestamp
    attribute level: int
    permission view = viewer - banned
}`;

const POSTGRESQL = { dialect: 'postgresql' };

/** A client of a new store of `serve-testing`. */
async function connect(t, settings = {}) {
  const quorate = Client.fromEnv({ key: randomUUID(), timeoutMs: 120_000, ...settings });
  t.after(() => quorate.close());
  await quorate.writeSchema(SCHEMA);
  return quorate;
}

const stored = (quorate) => quorate.relationships(matching({ resourceType: 'note' })).toArray();

test('require and import give the same classes and functions', () => {
  const required = createRequire(import.meta.url)('quorate-client');
  assert.ok(Object.keys(required).includes('Client'));
  for (const name of Object.keys(required)) assert.equal(sdk[name], required[name], name);
});

test('a script ends by itself, without close', async () => {
  const script = `require('quorate-client').Client.fromEnv().writeSchema('definition user {}').then(() => console.log(1))`;
  assert.equal((await promisify(execFile)(process.execPath, ['-e', script])).stdout, '1\n');
});

test('what a compiler would find is refused, and writes nothing', async (t) => {
  const quorate = await connect(t);
  const ann = ['note:7', 'viewer', 'user:ann'];
  await quorate.grant('note:8', 'viewer', 'user:bob');
  const mistakes = [
    () => quorate.grant(...ann, { expires: new Date() }),
    () => quorate.grant(...ann, { expiresAt: '2030-01-01' }),
    () => quorate.authorizeChange(...ann, { relationships: [touch(...ann)] }),
    () => quorate.check(...ann, { relationships: null }),
    () => quorate.check(...ann, { relationships: undefined }),
    () => quorate.filter('note', 'view', 'user:ann', { relationships: undefined }),
    () => quorate.lookupResources('note', 'view', 'user:ann', { relationships: undefined }).toArray(),
    () => quorate.check(...ann, {}, { relationships: [] }),
    () => quorate.filter('note', 'view', 'user:ann', {}, { relationships: [] }),
    () => quorate.queryPlan('note', 'view', 'user:ann', {}, { relationships: [] }),
    () => quorate.lookupSubjects('note:7', 'view', 'user', {}, { relationships: [] }),
    () => quorate.grant(...ann, {}, { expiresAt: new Date() }),
    () => quorate.write([touch(...ann)], {}, { preconditions: [] }),
    () => touch(...ann, {}, { expiresAt: new Date() }),
    () => quorate.checkMany([[...ann, {}, {}]]),
    () => quorate.check(...ann, { relationships: touch(...ann) }),
    () => quorate.check(...ann, { relationships: [touch(...ann)].values() }),
    () => quorate.check(...ann, { relationships: [sdk.remove(...ann)] }),
    () => quorate.check(...ann, { relationships: [touch('note:7', 'viewer', 'user:*')] }),
    () => quorate.check(...ann, { relationships: JSON.parse(JSON.stringify([touch(...ann)])) }),
    () => quorate.queryPlan('note', 'view', 'user:ann', { relationships: [ann] }),
    () => quorate.grant(...ann, { expiresAt: new Date('tomorrow') }),
    () => quorate.grant(...ann, { caveatContext: { wanted: 1 } }),
    () => quorate.grant(...ann, { caveat: '' }),
    () => quorate.grant(...ann, { wait: 'false' }),
    () => quorate.grant(...ann, { timeoutMs: NaN }),
    () => quorate.grant(...ann, { idempotencyKey: '' }),
    () => quorate.grant(['note', undefined], 'viewer', 'user:ann'),
    () => quorate.grant(['note', 2 ** 53], 'viewer', 'user:ann'),
    () => quorate.grant(['note', ['7']], 'viewer', 'user:ann'),
    () => quorate.grant('note:7', 'viewer', JSON.parse(JSON.stringify(everyone('user')))),
    () => quorate.grant('note:7', 'viewer', members('group:eng', undefined)),
    () => quorate.write([{ kind: 'update' }]),
    () => quorate.write(touch(...ann)),
    () => quorate.write([touch(...ann)], { preconditions: [matching({ resource: 'note:1' })] }),
    () => quorate.check(...ann, 'a zookie'),
    () => quorate.check(...ann, { atLeast: Promise.resolve('a zookie') }),
    () => quorate.check(...ann, { context: { account: 2 ** 60 } }),
    () => quorate.check(...ann, { context: new Map() }),
    () => quorate.check(everyone('note'), 'view', 'user:ann'),
    () => quorate.checkMany(ann),
    () => quorate.deleteRelationships(matching({ resourceType: 'note', subject: undefined })),
    () => quorate.deleteRelationships(matching({ resourceType: 'note', relation: '' })),
    () => quorate.deleteRelationships(matching({ resourceType: 'note', id: '7' })),
    () => quorate.deleteRelationships({ resourceType: 'note' }),
    () => quorate.filter('note', 'view', 'user:ann', { id: { type: 'bigserial' } }),
    () => quorate.filter('note', 'view', 'user:ann', { id: { lowercase: true } }),
    () => quorate.filter('note', 'view', 'user:ann', { columns: { level: 'level' }, fixed: { level: undefined } }),
    () => quorate.call('CheckPermission', { permision: 'view' }),
    () => quorate.call('ImportBulkRelationships'),
    () => quorate.withStore(undefined),
    () => quorate.withActor(undefined),
    () => quorate.grant(...ann, { signal: new AbortController() }),
    () => Client.fromEnv({ store: undefined }),
    () => Client.fromEnv({ edges: '127.0.0.1:1' }),
    () => quorate.suspend('user:ann'),
    () => sql`SELECT ${Promise.resolve()}`,
    () => new Client({ endpoint: '127.0.0.1:1' }),
    () => new Client({ endpoints: '127.0.0.1:1', store: '' }),
    () => new Client({ endpoints: '127.0.0.1:1', consistency: 'eventual' }),
  ];
  for (const mistake of mistakes) await assert.rejects(async () => mistake(), InvalidRequest, String(mistake));
  assert.deepEqual(
    (await stored(quorate)).map((it) => `${it.resource}@${it.subject}`),
    ['note:8@user:bob'],
  );
});

test('no error and no inspection shows the key', async () => {
  assert.doesNotMatch(
    inspect(new Client({ endpoints: '127.0.0.1:1', key: 'secret' }), { depth: null, showHidden: true }),
    /secret/,
  );
  for (const settings of [{ key: 'secret\u00e9' }, { ca: '-----BEGIN secret' }]) {
    assert.throws(
      () => new Client({ endpoints: '127.0.0.1:1', ...settings }),
      (error) => !/secret/.test(inspect(error)),
    );
  }
});

test('a bigint keeps all its digits', async (t) => {
  const quorate = await connect(t);
  const wanted = 1790000000000000001n;
  await quorate.grant(['note', wanted], 'viewer', 'user:ann', { caveat: 'is_account', caveatContext: { wanted } });
  const check = (account) => quorate.check(`note:${wanted}`, 'view', 'user:ann', { context: { account } });
  assert.deepEqual([await check(wanted), await check(wanted - 1n), await check(undefined)], [true, false, false]);
  await assert.rejects(quorate.authorize(['note', wanted], 'view', 'user:ann'), (error) => {
    return error instanceof Denied && String(error.missingContext) === 'account';
  });
});

test('a node accepts the spelling of each value', async (t) => {
  const quorate = await connect(t);
  const doubles = [0.1, -0, 3, 1e21, 1.5e-7, 0.1 + 0.2, 5e-324, -Number.MAX_VALUE, 123456789.12345679];
  const cases = [
    ...doubles.map((it) => ['weight', value(it, 'double'), (id) => Number(id) === it]),
    ...['', 'R&D = ü 😀', '*'].map((it) => ['label', it, (id) => id === (it || '=')]),
    ...[0, 10_000, 100, 1].map((it) => ['due', new Date(it), (id) => Date.parse(id) === it]),
    ['level', -(2n ** 63n), (id) => BigInt(id) === -(2n ** 63n)],
  ];
  for (const [name, given, isRight] of cases) {
    await quorate.setAttribute('note:7', name, given);
    const [{ subject }] = await quorate.relationships(matching({ resource: 'note:7', relation: name })).toArray();
    const text = decodeURIComponent(subject.id.replace(/=(?=..)/g, '%'));
    assert.ok(isRight(text), `${name} ${String(given)}: ${text}`);
  }
});

test('escaped ids come back as they were given, and results name the same relationships again', async (t) => {
  const quorate = await connect(t, { escapeIds: true });
  const ids = ['ann@example.com', 'YWI=', 'a=40b', '*', 'a#member', '\ufeffü😀'];
  await quorate.write([
    ...ids.map((id) => touch('note:7', 'banned', ['user', id])),
    touch('note:7', 'viewer', everyone('user')),
  ]);
  await quorate.setAttribute('note:7', 'label', '');
  const [found, ...others] = await quorate.lookupSubjects('note:7', 'view', 'user').toArray();
  assert.ok(found instanceof Everyone && others.length === 0);
  assert.deepEqual(found.excluded.toSorted(), ids.toSorted());
  await assert.rejects(quorate.check('note:7', 'view', ['user', '\ud800']), InvalidRequest);
  for (const { resource, relation, subject } of await stored(quorate)) await quorate.revoke(resource, relation, subject);
  assert.deepEqual(await stored(quorate), []);
});

test('lists and watches that nobody reads hold up no other call', async (t) => {
  const quorate = await connect(t);
  // Far more than the windows of HTTP/2 and the buffers of Node.
  const ids = Array.from({ length: 1_500 }, (_, at) => String(at).padStart(900, '0'));
  for (const part of [ids.slice(0, 750), ids.slice(750)])
    await quorate.write(part.map((id) => touch(['note', id], 'viewer', 'user:ann')));
  const lists = [1, 2, 3].map(() => quorate.lookupResources('note', 'view', 'user:ann')[Symbol.asyncIterator]());
  const watch = quorate.watch({ existing: true });
  const [first] = await Promise.all([...lists, watch].map((it) => it.next()));
  assert.equal(await quorate.check(['note', ids[0]], 'view', 'user:ann'), true);
  const found = [first.value];
  for await (const id of lists[0]) found.push(id);
  assert.deepEqual(found.sort(), ids);
});

test('subjects come in pages, and a list that is read again is not empty', async (t) => {
  const quorate = await connect(t);
  const ids = Array.from({ length: 1_000 }, (_, at) => String(1_000 + at));
  await quorate.write(ids.map((id) => touch('note:7', 'viewer', ['user', id])));
  await quorate.write([touch('note:7', 'viewer', everyone('user')), touch('note:7', 'banned', 'user:eve')]);
  const found = await quorate.lookupSubjects('note:7', 'view', 'user').toArray();
  assert.deepEqual([found.pop(), found.sort()], [new Everyone(['eve']), ids]);
  const failing = quorate.lookupSubjects('note:7', 'veiw', 'user');
  for (const _ of [1, 2]) await assert.rejects(failing.toArray(), { reason: 'UNKNOWN_RELATION_OR_PERMISSION' });
});

test('two bare ids are not taken for a suspended subject, and a deletion needs its preconditions', async (t) => {
  const quorate = await connect(t);
  await quorate.grant('note:7', 'viewer', 'user:ann');
  await assert.rejects(quorate.suspend(['ann', 'bob'], { reason: 'test' }), { name: 'InvalidRequest', effect: 'partial' });
  const preconditions = [mustExist(matching({ resource: 'note:8' }))];
  await assert.rejects(quorate.deleteRelationships(matching({ resource: 'note:7' }), { preconditions }), PreconditionFailed);
  assert.equal(await quorate.check('note:7', 'view', 'user:ann'), true);
  await quorate.suspend(['user', 'ann'], { reason: 'test' });
  assert.equal(await quorate.check('note:7', 'view', 'user:ann'), false);
});

test('a fixed value is spelled as its column needs, and queries nest', async (t) => {
  const quorate = await connect(t, { escapeIds: true });
  await quorate.grant('note:7', 'viewer', 'user:ann');
  const filter = (fixed) => quorate.filter('note', 'view', 'user:ann', { columns: { banned: 'b', label: 'l' }, fixed });
  await assert.rejects(filter({ banned: 'a@b' }), InvalidRequest);
  const visible = await filter({ banned: ['user', 'a@b'], label: value('eu west') });
  assert.deepEqual(visible.parameters.toSorted(), ['7', 'a@b', 'eu west']);
  const { text, values } = sql`${'first'} ${sql`'$1' ${visible} ${['x']}`}${sql``} ${null}`;
  assert.deepEqual(values, ['first', ...visible.parameters, ['x'], null]);
  assert.deepEqual([...new Set(text.match(/'?\$\d+/g))], ['$1', "'$1", '$2', '$3', '$4', '$5', '$6']);

  const bypasses = [
    () => sql`SELECT * FROM notes WHERE ${visible} AND a OR b`,
    () => sql`SELECT * FROM notes WHERE ${sql`a or b`} AND (${visible.into(sql)})`,
    () => sql`SELECT * FROM notes WHERE ${visible} AND CASE WHEN a THEN b END IS DISTINCT FROM c OR d`,
    () => sql`SELECT * FROM pages JOIN notes ON a OR b AND ${visible}`,
    () => sql`SELECT * FROM mail m WHERE ${visible} AND m.from = 1 OR m.to = 1`,
    () => sql`SELECT * FROM notes WHERE ${visible} AND a = E'it\\'s' OR b = 'x'`,
    () => sql`SELECT * FROM notes WHERE NOT (a AND ${visible})`,
  ];
  for (const bypass of bypasses) assert.throws(bypass, /would bypass the filter/, String(bypass));
  const harmless = [
    () => sql`SELECT a OR b FROM notes WHERE ${visible} AND (a OR b) AND NOT c AND d = 'x or y' ORDER BY a OR b -- or`,
    () => sql`SELECT * FROM (SELECT * FROM notes WHERE ${visible}) AS notes WHERE a OR b`,
    () => sql`SELECT * FROM pages WHERE note IS NULL OR note IN (SELECT id FROM notes WHERE ${visible})`,
    () => sql`SELECT NOT ${visible} AS hidden FROM notes n WHERE ${visible} AND NOT ${visible} AND (n.end IS NULL OR a)`,
    () => sql`SELECT * FROM notes WHERE a AND (${visible} OR ${visible})`,
  ];
  for (const query of harmless) assert.doesNotThrow(query, String(query));
});

test('a watch ends quietly when its signal aborts or its client closes', async (t) => {
  const quorate = await connect(t);
  const stop = new AbortController();
  const watches = [quorate.watch({ signal: stop.signal }), quorate.watch()];
  for (const watch of watches) assert.deepEqual((await watch.next()).value.updates, []);
  const { zookie } = await quorate.grant('note:7', 'viewer', 'user:ann');
  for (const watch of watches) assert.equal((await watch.next()).value.zookie, zookie);
  const drain = async (watch) => {
    for await (const { updates } of watch) assert.deepEqual(updates, []);
  };
  const [stopped, closed] = watches.map(drain);
  stop.abort();
  await stopped;
  quorate.close();
  await closed;
  await assert.rejects(quorate.check('note:7', 'view', 'user:ann'), /the client is closed/);
});

test('a CA that is rotated in its file is used without a restart', async (t) => {
  for (const name of ['old', 'new']) {
    const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost';
    await promisify(execFile)('openssl', `${request} -keyout ${name}.key -out ${name}.pem`.split(' '));
  }
  const [host, port] = process.env.QUORATE_ENDPOINT.split(':');
  const identity = { cert: readFileSync('new.pem'), key: readFileSync('new.key'), ALPNProtocols: ['h2'] };
  const proxy = createTlsServer(identity, (socket) => pipeline(socket, connectTcp(port, host), socket, () => {}));
  t.after(() => proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');

  const quorate = new Client({ endpoints: `localhost:${proxy.address().port}`, ca: 'old.pem' });
  t.after(() => quorate.close());
  await assert.rejects(quorate.call('GetStore', {}, { timeoutMs: 500 }), Unavailable);
  copyFileSync('new.pem', 'old.pem');
  assert.equal((await quorate.call('GetStore', {}, { timeoutMs: 120_000 })).store.name, 'default');
});

test('updates, patterns and preconditions compare by their content', () => {
  const ann = ['note:7', 'viewer', 'user:ann'];
  const subjects = () => [
    everyone('user'),
    ['user', '*'],
    members('group:a', 'member'),
    members('group:b', 'member'),
    value(1),
  ];
  const patterns = () => [{ resource: 'note:7' }, { subject: 'note:7' }, { resourceType: 'note' }].map(matching);
  const all = () => [
    ...[touch, sdk.create, sdk.remove].map((update) => update(...ann)),
    ...[1, 2].map((it) => touch(...ann, { expiresAt: new Date(it) })),
    ...[1, 2].map((it) => touch(...ann, { caveat: 'is_account', caveatContext: { wanted: it } })),
    ...subjects().flatMap((it) => [it, touch('note:7', 'viewer', it)]),
    ...patterns().flatMap((it) => [it, mustExist(it), sdk.mustNotExist(it)]),
  ];
  for (const [at, one] of all().entries()) {
    for (const [otherAt, other] of all().entries())
      assert.equal(isDeepStrictEqual(one, other), at === otherAt, inspect([one, other]));
  }
  assert.deepEqual(touch(['note', 7], 'viewer', ['user', 'ann']), touch(...ann));
  assert.deepEqual(touch(...ann, { expiresAt: runInNewContext('new Date(1)') }), touch(...ann, { expiresAt: new Date(1) }));
});

test('a spare subject or pattern is refused, but not the index that map adds', () => {
  const patterns = [{ resource: 'note:7' }, { subject: 'user:bob' }];
  assert.throws(() => sdk.remove('note:7', 'viewer', 'user:ann', 'user:bob'), InvalidRequest);
  assert.throws(() => matching(...patterns), InvalidRequest);
  const both = patterns.map(matching);
  for (const precondition of [mustExist, sdk.mustNotExist]) {
    assert.throws(() => precondition(...both), InvalidRequest);
    assert.deepEqual(both.map(precondition), [precondition(both[0]), precondition(both[1])]);
  }
});

test('a filter without await throws, and so does a form that would be wrong', async (t) => {
  const quorate = await connect(t);
  const query = ['note', 'view', 'user:ann'];
  const [filter, plan] = [quorate.filter(...query), quorate.queryPlan(...query)];
  assert.throws(() => filter.condition, /`await` missing/);
  assert.throws(() => sdk.toPrisma(plan, POSTGRESQL), /`await` missing/);
  await assert.rejects(filter.then((it) => sdk.toPrisma(it, POSTGRESQL)), InvalidRequest);
  for (const options of [{ dialect: 'elasticsearch' }, { placeholder: '%s' }]) {
    await assert.rejects(async () => (await quorate.filter(...query, options)).into(sql), InvalidRequest);
  }
  const time = { operator: 'timestamp', operands: [{ value: '2030-01-01T00:00:00.0005Z' }] };
  const condition = { operator: 'ge', operands: [{ name: 'request.resource.id' }, time] };
  const rounding = { ...(await plan), kind: 'KIND_CONDITIONAL', condition };
  assert.throws(() => sdk.toPrisma(rounding, POSTGRESQL), /would round/);
});

test('toPrisma needs the database, and refuses the texts of MySQL unless their collation is binary', async (t) => {
  const quorate = await connect(t);
  const planOf = (table) => quorate.queryPlan('note', 'view', 'user:ann', table);
  const texts = await planOf({ id: 'slug', columns: { banned: { name: 'bannedId', type: 'text' }, level: { type: 'integer' } } });
  for (const options of [undefined, {}, { dialect: 'sqlserver' }]) assert.throws(() => sdk.toPrisma(texts, options), /dialect/);
  assert.throws(() => sdk.toPrisma(texts, { dialect: 'mysql' }), /ignore case in slug, bannedId, so/);
  assert.throws(() => sdk.toPrisma(texts, { dialect: 'mysql', binaryCollation: ['slug'] }), /ignore case in bannedId, so/);
  assert.deepEqual(sdk.toPrisma(texts, { dialect: 'mysql', binaryCollation: ['slug', 'bannedId'] }), sdk.toPrisma(texts, POSTGRESQL));
  const numbers = await planOf({ id: { type: 'integer' }, columns: { banned: { type: 'uuid' } } });
  assert.deepEqual(sdk.toPrisma(numbers, { dialect: 'mysql' }), sdk.toPrisma(numbers, POSTGRESQL));
});

test('a plan that only a missing value makes empty throws', async (t) => {
  const quorate = await connect(t);
  await quorate.grant('note:7', 'viewer', 'user:ann', { caveat: 'is_account', caveatContext: { wanted: 1 } });
  await assert.rejects(quorate.queryPlan('note', 'view', 'user:ann'), { name: 'InvalidRequest', message: /lacks account/ });
  assert.equal((await quorate.queryPlan('note', 'view', 'user:ann', { context: { account: 2 } })).kind, 'KIND_ALWAYS_DENIED');
});

test('each form of a filter has every parameter in its place', async (t) => {
  const quorate = await connect(t);
  await quorate.write([7, 8].map((id) => touch(['note', id], 'viewer', 'user:ann')));
  for (const dialect of ['postgresql', 'mysql', 'sqlite']) {
    const request = (placeholder) =>
      quorate.filter('note', 'view', 'user:ann', { columns: { banned: 'b' }, dialect, placeholder });
    const [visible, numbered, positional, named] = await Promise.all([undefined, '$1', '?', ':p1'].map(request));
    assert.deepEqual(visible.into(sql), { text: `(${numbered.condition})`, values: numbered.parameters });
    assert.deepEqual(visible.positional(), [`(${positional.condition})`, positional.parameters]);
    const [condition, parameters] = visible.named();
    assert.equal(condition.replace(/:q\w+_/g, ':p'), `(${named.condition})`);
    assert.deepEqual(
      condition.match(/(?<=:)q\w+/g).map((name) => parameters[name]),
      named.parameters,
    );
    assert.ok(Object.keys(visible.named()[1]).every((name) => !(name in parameters)));
  }
});

// tests/services/node/prisma_limit.mjs does this in Prisma itself.
test('no ban is lost if Prisma splits the first longest list', () => {
  for (const length of [2, 32, 33, 1_000]) {
    const banned = Array.from({ length }, (_, at) => at);
    const among = { operator: 'in', operands: [{ name: 'request.resource.id' }, { value: banned }] };
    const plan = { kind: 'KIND_CONDITIONAL', condition: { operator: 'not', operands: [among] } };
    const listsOf = (where) => where.AND?.flatMap(listsOf) ?? [where.key.notIn];
    const lists = listsOf(sdk.toPrisma({ ...plan, columnNames: { 'request.resource.id': 'key' } }, POSTGRESQL));
    assert.deepEqual(
      lists
        .sort((one, other) => other.length - one.length)
        .slice(1)
        .flat(),
      banned,
    );
  }
});

test('the generic call can shorten a suspension, and suspend cannot', async (t) => {
  const quorate = await connect(t);
  const until = new Date(Date.now() + 3_600_000);
  await quorate.suspend('user:ann', { reason: 'test' });
  assert.deepEqual((await quorate.suspend('user:ann', { reason: 'test', until })).longerSuspended, ['user:ann']);
  const subjects = [{ objectType: 'user', objectId: 'ann' }];
  assert.equal((await quorate.call('Suspend', { subjects, reason: 'test', until: until.toISOString() })).shortened.length, 1);
  assert.equal((await quorate.call('Resume', { subjects })).ended, 1);
});
