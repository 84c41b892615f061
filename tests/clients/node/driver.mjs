// Makes calls through docs/examples/quorate_connection.mts, as tests/clients/python/failover.py commands.

import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { v1 } from '@authzed/authzed-node';
import { call, connect, revoke } from './quorate_connection.mts';

const [endpoints, key, store, ca] = process.argv.slice(2);
const client = connect({ endpoints, key, store, ca: ca ? readFileSync(ca) : undefined }).promises;
const subject = { object: { objectType: 'person', objectId: 'ada' } };

async function run(verb, objectId) {
  const resource = { objectType: 'report', objectId };
  if (verb === 'check') {
    const consistency = { requirement: { oneofKind: 'fullyConsistent', fullyConsistent: true } };
    const request = v1.CheckPermissionRequest.create({ resource, permission: 'reader', subject, consistency });
    const { permissionship } = await call((...rest) => client.checkPermission(request, ...rest));
    return permissionship === v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION ? 'allowed' : 'denied';
  }
  const { CREATE, DELETE } = v1.RelationshipUpdate_Operation;
  const [send, operation] = verb === 'grant' ? [call, CREATE] : [revoke, DELETE];
  const updates = [{ operation, relationship: { resource, relation: 'reader', subject } }];
  await send((...rest) => client.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }), ...rest));
  return 'done';
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(await run(...line.split(' ')).catch((error) => `error ${error.code} ${error.message}`));
}
