// How the client lives in a process: abort signals, the hook for retries, TLS sockets, and the end of a script.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { promises as dns } from 'node:dns';
import { getEventListeners, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer as createHttp2Server } from 'node:http2';
import { connect, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { test } from 'node:test';
import { createServer as createTlsServer } from 'node:tls';
import { promisify } from 'node:util';
import { Client, Unavailable, matching } from 'quorate-client';

const SCHEMA = 'definition user {} definition note { relation viewer: user }';
const ANN = ['note:7', 'viewer', 'user:ann'];
const PATIENT_MS = 120_000;
const run = promisify(execFile);

async function listen(t, server) {
  t.after(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${server.address().port}`;
}

function clientOf(t, settings) {
  const quorate = Client.fromEnv({ key: randomUUID(), timeoutMs: PATIENT_MS, ...settings });
  t.after(() => quorate.close());
  return quorate;
}

const silentServer = () => createServer((socket) => socket.on('error', () => {}).resume());

/** What a script prints. Fails unless the script ends by itself, without a warning. */
async function outputOf(script) {
  const module = `import { Client } from 'quorate-client'; ${script}`;
  const { stdout, stderr } = await run(process.execPath, ['--input-type=module', '-e', module], { timeout: PATIENT_MS });
  assert.equal(stderr, '');
  return stdout.trim();
}

const everyCall = (quorate, options) => [
  ...['authorize', 'check', 'decide', 'authorizeChange', 'grant', 'revoke'].map((name) => quorate[name](...ANN, options)),
  ...['filter', 'queryPlan'].map((name) => quorate[name]('note', 'viewer', 'user:ann', options)),
  ...['suspend', 'resume', 'deleteObject'].map((name) => quorate[name]('user:ann', { reason: 'test', ...options })),
  quorate.checkMany([ANN], options),
  quorate.lookupResources('note', 'viewer', 'user:ann', options).toArray(),
  quorate.lookupSubjects('note:7', 'viewer', 'user', options).toArray(),
  quorate.relationships(matching({ resource: 'note:7' }), options).toArray(),
  quorate.deleteRelationships(matching({ resource: 'note:7' }), options),
  quorate.setAttribute('note:7', 'public', true, options),
  quorate.writeSchema(SCHEMA, options),
  quorate.createStore('acme', SCHEMA, options),
  quorate.call('DeleteStore', {}, options),
];

test('a signal ends every call, and a watch that is starting', { timeout: PATIENT_MS }, async (t) => {
  const server = createHttp2Server();
  const quorate = clientOf(t, { endpoints: await listen(t, server), timeoutMs: 1e9, waitTimeoutMs: 1e9 });
  const stop = new AbortController();
  const { signal } = stop;
  const allReject = (calls, fields) =>
    Promise.all(calls.map((call) => assert.rejects(call, { name: 'AbortError', cause: 'why', ...fields })));

  const write = quorate.grant(...ANN, { signal, idempotencyKey: 'mine' });
  const [stream] = await once(server, 'stream');
  const tenant = quorate.withStore('acme');
  const watches = [quorate.watch({ signal }), quorate.watch({ signal, existing: true }), tenant.watch()].map((it) => it.next());
  const ends = [allReject(everyCall(quorate, { signal })), allReject([write], { effect: 'unknown', idempotencyKey: 'mine' })];
  stop.abort('why');
  tenant.close();
  await Promise.all([...ends, once(stream, 'close')]);
  for (const watch of watches) assert.equal((await watch).done, true);
  await allReject(everyCall(quorate, { signal }), { effect: 'none' });
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
});

test("the hook sees a failed proxy, whose error page is no watch, and the hook's error fails no call", async (t) => {
  const proxy = await listen(
    t,
    createHttp2Server((_, response) => response.writeHead(502, { 'content-type': 'text/html' }).end('<html>')),
  );
  const retries = [];
  const onRetry = (retry) => {
    retries.push(retry);
    throw new Error('as the test wants');
  };
  const quorate = clientOf(t, { endpoints: [proxy, process.env.QUORATE_ENDPOINT], onRetry });
  for (const _ of [1, 2]) await quorate.withActor('ann').writeSchema(SCHEMA);
  assert.deepEqual([retries[0].method, retries[0].endpoint, retries[0].code], ['WriteSchema', proxy, 'UNAVAILABLE']);
  const options = { existing: true, timeoutMs: 300, signal: AbortSignal.timeout(PATIENT_MS) };
  await assert.rejects(clientOf(t, { endpoints: proxy }).watch(options).next(), Unavailable);
});

test('a handshake with a frozen node holds no process, and close ends the handshake', { timeout: PATIENT_MS }, async (t) => {
  const server = silentServer();
  const address = await listen(t, server);
  for (const scheme of ['https', 'http']) {
    const quorate = clientOf(t, { endpoints: `${scheme}://${address}` });
    const failed = assert.rejects(quorate.check(...ANN), Unavailable);
    const [socket] = await once(server, 'connection');
    await once(socket, 'data');
    quorate.close();
    await Promise.all([failed, once(socket, 'close')]);
  }
  const script = `new Client({ endpoints: 'https://${address}', timeoutMs: 300 }).call('GetStore').catch((it) => console.log(it.name))`;
  assert.equal(await outputOf(script), 'Unavailable');
});

test('a watch holds its process only while somebody waits for a change', async () => {
  const script = `
    const quorate = Client.fromEnv({ key: '${randomUUID()}', timeoutMs: ${PATIENT_MS} });
    const changes = quorate.watch({ after: await quorate.writeSchema('${SCHEMA}') });
    for (const id of [1, 2]) {
      setTimeout(() => quorate.grant(['note', id], 'viewer', 'user:ann'), 100).unref();
      while ((await changes.next()).value.updates.length === 0);
      console.log(id);
    }`;
  assert.equal(await outputOf(script), '1\n2');
});

test('TLS to an IP address needs that address in the certificate, and sends no server name', async (t) => {
  const [host, port] = process.env.QUORATE_ENDPOINT.split(':');
  const serverNames = [];
  async function ask(names) {
    const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=${names}`;
    await run('openssl', `${request} -keyout ip.key -out ip.pem`.split(' '));
    const identity = { cert: readFileSync('ip.pem'), key: readFileSync('ip.key'), ALPNProtocols: ['h2'] };
    const proxy = createTlsServer(identity, (socket) => {
      serverNames.push(socket.servername);
      pipeline(socket, connect(port, host), socket, () => {});
    });
    const stop = new AbortController();
    const quorate = clientOf(t, { endpoints: await listen(t, proxy), ca: 'ip.pem', onRetry: (it) => stop.abort(it.message) });
    return quorate.call('GetStore', {}, { signal: stop.signal });
  }
  assert.ok((await ask('IP:127.0.0.1')).store);
  assert.deepEqual(serverNames, [false]);
  await assert.rejects(ask('IP:127.0.0.2,DNS:localhost'), { cause: /does not match/ });
});

test(
  'a silent address of a name is skipped without waiting for a share of the deadline',
  { timeout: PATIENT_MS },
  async (t) => {
    const [host, port] = process.env.QUORATE_ENDPOINT.split(':');
    const server = silentServer().listen(port, '127.0.0.2');
    t.after(() => server.close());
    await once(server, 'listening');
    t.mock.method(dns, 'lookup', async () => [{ address: '127.0.0.2' }, { address: host }]);
    await clientOf(t, { endpoints: `http://nodes.test:${port}`, timeoutMs: 1e9 }).writeSchema(SCHEMA);
  },
);

test('closing the only derived client frees the connection, and fails no call', { timeout: PATIENT_MS }, async (t) => {
  const [host, port] = process.env.QUORATE_ENDPOINT.split(':');
  const ends = [];
  const proxy = createServer((socket) => ends.push(new Promise((end) => pipeline(socket, connect(port, host), socket, end))));
  const quorate = clientOf(t, { endpoints: await listen(t, proxy) });
  const running = quorate.writeSchema(SCHEMA);
  quorate.withStore('default').close();
  await running;
  await ends[0];
  for (const _ of [1, 2]) {
    await quorate.check(...ANN);
    quorate.withStore('default').close();
  }
  assert.equal(ends.length, 2, 'a client for each request keeps the shared connection');
});

test("closing a store's client frees the connection, but not the original's watch", { timeout: PATIENT_MS }, async (t) => {
  const [host, port] = process.env.QUORATE_ENDPOINT.split(':');
  const ends = [];
  const proxy = createServer((socket) => ends.push(new Promise((end) => pipeline(socket, connect(port, host), socket, end))));
  const quorate = clientOf(t, { endpoints: await listen(t, proxy) });
  for (const _ of [1, 2]) {
    const store = await quorate.createStore('acme', SCHEMA).catch(() => quorate.withStore('acme'));
    await store.withActor('ann').check(...ANN);
    store.close();
    await Promise.all(ends);
  }
  const changes = quorate.watch({ after: await quorate.writeSchema(SCHEMA) });
  const first = changes.next();
  quorate.withStore('acme').close();
  await quorate.grant(...ANN);
  assert.equal((await first).done, false);
});

test('the hedges of many revocations share one new connection', { timeout: PATIENT_MS }, async (t) => {
  const [count, server, stop, sessions] = [20, createHttp2Server(), new AbortController(), []];
  server.on('stream', (stream) => sessions.push(stream.on('error', () => {}).session) === 2 * count && stop.abort());
  const quorate = clientOf(t, { endpoints: await listen(t, server), waitTimeoutMs: 20_000 });
  const revoke = (_, number) => quorate.revoke(`note:${number}`, 'viewer', 'user:ann', { signal: stop.signal });
  await Promise.allSettled(Array.from({ length: count }, revoke));
  assert.equal(new Set(sessions).size, 2);
});
