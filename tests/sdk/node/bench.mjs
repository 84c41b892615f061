// The client's CPU time for a check, with quorate-client and with a bare stub of `@grpc/proto-loader`, in alternating rounds.
// The stub sends the same request, key and deadline.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { Metadata, credentials, loadPackageDefinition } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import { Client } from 'quorate-client';

const MAX_RATIO = 1.3;
const ROUNDS = 9;
const CHECKS = 1_000;
const WARM_UP = 4_000;

const key = randomUUID();
const quorate = Client.fromEnv({ key });
await quorate.writeSchema('definition user {}\ndefinition note { relation viewer: user }');
await quorate.grant('note:7', 'viewer', 'user:ann');

const { authzed } = loadPackageDefinition(
  loadSync('authzed/api/v1/permission_service.proto', { includeDirs: [process.argv[2]] }),
);
const stub = new authzed.api.v1.PermissionsService(process.env.QUORATE_ENDPOINT, credentials.createInsecure(), {
  'grpc.enable_http_proxy': 0,
});
const metadata = new Metadata();
metadata.set('authorization', `Bearer ${key}`);

const withPackage = () => quorate.check('note:7', 'viewer', 'user:ann');
const withStub = () =>
  new Promise((resolve, reject) => {
    const request = {
      consistency: { fullyConsistent: true },
      resource: { objectType: 'note', objectId: '7' },
      permission: 'viewer',
      subject: { object: { objectType: 'user', objectId: 'ann' } },
    };
    stub.checkPermission(request, metadata, { deadline: Date.now() + 10_000 }, (error, response) =>
      error ? reject(error) : resolve(response.permissionship === 2),
    );
  });

/** Microseconds of CPU time for one check. */
async function measure(check, count) {
  const before = process.cpuUsage();
  for (let done = 0; done < count; done++) assert.equal(await check(), true);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / count;
}

await measure(withStub, WARM_UP);
await measure(withPackage, WARM_UP);
const rounds = [];
while (rounds.length < ROUNDS) {
  const [bare, own] = [await measure(withStub, CHECKS), await measure(withPackage, CHECKS)];
  rounds.push({ bare, own, ratio: own / bare });
}
rounds.sort((one, other) => one.ratio - other.ratio);
const { bare, own, ratio } = rounds[ROUNDS >> 1];
const range = `${rounds[0].ratio.toFixed(2)} to ${rounds.at(-1).ratio.toFixed(2)}`;
console.log(
  `node: a check takes ${ratio.toFixed(2)} times the CPU time of a bare stub (${range}): ${own | 0} and ${bare | 0} µs`,
);
process.exitCode = ratio <= MAX_RATIO ? 0 : 1;
