// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Node.
//
//     npm install @authzed/authzed-node @grpc/grpc-js
//     quorate dev --no-example &
//     node first_check.mjs
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.

import { v1 } from '@authzed/authzed-node';
import { call, connect, revoke } from './quorate_connection.mts';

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

const client = connect({ endpoints, key }).promises;
const resource = v1.ObjectReference.create({ objectType: 'report', objectId: 'q1' });
const subject = v1.SubjectReference.create({
  object: v1.ObjectReference.create({ objectType: 'person', objectId: 'ada' }),
});

function change(operation) {
  const updates = [{ operation, relationship: { resource, relation: 'reader', subject } }];
  return (metadata, options) => client.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }), metadata, options);
}

// Whether ada may read the report, in a state that has at least what the zookie saw.
async function mayRead(zookie) {
  const consistency = v1.Consistency.create({
    requirement: { oneofKind: 'atLeastAsFresh', atLeastAsFresh: zookie },
  });
  const request = v1.CheckPermissionRequest.create({ resource, permission: 'read', subject, consistency });
  const answer = await call((metadata, options) => client.checkPermission(request, metadata, options));
  return answer.permissionship === v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
}

// Those of the reports that the subject may read, by one call.
async function readable(ids, subject) {
  const items = ids.map((objectId) => ({ resource: { objectType: 'report', objectId }, permission: 'read', subject }));
  const request = v1.CheckBulkPermissionsRequest.create({ items });
  const { pairs } = await call((metadata, options) => client.checkBulkPermissions(request, metadata, options));
  const allowed = v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
  return ids.filter((_, at) => pairs[at].response.item?.permissionship === allowed);
}

await call((metadata, options) => client.writeSchema(v1.WriteSchemaRequest.create({ schema }), metadata, options));
const granted = await mayRead((await call(change(v1.RelationshipUpdate_Operation.TOUCH))).writtenAt);
const listed = await readable(Array.from({ length: 50 }, (_, number) => `q${number}`), subject);
const revoked = await mayRead((await revoke(change(v1.RelationshipUpdate_Operation.DELETE))).writtenAt);
console.log(`granted: ${granted}, readable: ${listed}, revoked: ${revoked}`);
process.exit(0);
