// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Node.
//
//     npm install @authzed/authzed-node @grpc/grpc-js
//     quorate dev --no-example &
//     node first_check.mjs
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.

import { randomUUID } from 'node:crypto';
import { v1 } from '@authzed/authzed-node';
import { Metadata } from '@grpc/grpc-js';

const endpoints =
  process.env.QUORATE_ENDPOINTS ?? process.env.QUORATE_ENDPOINT ?? '127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053';
const key = process.env.QUORATE_KEY ?? 'quorate-dev';

const schema = `
definition person {}

definition report {
    relation reader: person
    permission read = reader
}
`;

// gRPC spreads the calls over the nodes, and repeats a call at the next node if one fails.
const failover = `{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{"name": [{}], "retryPolicy": {
    "maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE", "DEADLINE_EXCEEDED"]}}]
}`;

const client = v1.NewClient(key, `ipv4:${endpoints}`, v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS, undefined, {
  'grpc.service_config': failover,
  // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.keepalive_permit_without_calls': 1,
}).promises;
const soon = () => ({ deadline: Date.now() + 10_000 });
const resource = v1.ObjectReference.create({ objectType: 'report', objectId: 'q1' });
const subject = v1.SubjectReference.create({
  object: v1.ObjectReference.create({ objectType: 'person', objectId: 'ada' }),
});

// Makes the change, and returns its zookie.
async function change(operation) {
  const relationship = v1.Relationship.create({ resource, relation: 'reader', subject });
  const updates = [v1.RelationshipUpdate.create({ operation, relationship })];
  // With an idempotency key, the write takes effect once, however often gRPC sends it.
  const once = new Metadata();
  once.set('quorate-idempotency-key', randomUUID());
  const answer = await client.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }), once, soon());
  return answer.writtenAt;
}

// Whether ada may read the report, in a state that has at least what the zookie saw.
async function mayRead(zookie) {
  const consistency = v1.Consistency.create({
    requirement: { oneofKind: 'atLeastAsFresh', atLeastAsFresh: zookie },
  });
  const request = v1.CheckPermissionRequest.create({ resource, permission: 'read', subject, consistency });
  const answer = await client.checkPermission(request, soon());
  return answer.permissionship === v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
}

// Those of the reports that the subject may read, by one call.
async function readable(ids, subject) {
  const items = ids.map((objectId) => ({ resource: { objectType: 'report', objectId }, permission: 'read', subject }));
  const { pairs } = await client.checkBulkPermissions(v1.CheckBulkPermissionsRequest.create({ items }), soon());
  const allowed = v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
  return ids.filter((_, at) => pairs[at].response.item?.permissionship === allowed);
}

await client.writeSchema(v1.WriteSchemaRequest.create({ schema }), soon());
const granted = await mayRead(await change(v1.RelationshipUpdate_Operation.TOUCH));
const listed = await readable(Array.from({ length: 50 }, (_, number) => `q${number}`), subject);
const revoked = await mayRead(await change(v1.RelationshipUpdate_Operation.DELETE));
console.log(`granted: ${granted}, readable: ${listed}, revoked: ${revoked}`);
process.exit(0);
