// Creates a store for a new tenant through `quorate.v1`, writes to it, and lists from it with SpiceDB's client for Node.
//
//     npm install @authzed/authzed-node @grpc/grpc-js @grpc/proto-loader
//     node new_tenant.mjs PATH/TO/proto acme
//
// Environment: QUORATE_ENDPOINT, QUORATE_KEY. The defaults are those of `quorate dev`.

import { promisify } from 'node:util';
import { v1 } from '@authzed/authzed-node';
import { Metadata, credentials, loadPackageDefinition } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

const [protos, name] = process.argv.slice(2);
const endpoint = process.env.QUORATE_ENDPOINT ?? '127.0.0.1:50051';
const key = process.env.QUORATE_KEY ?? 'quorate-dev';
const soon = () => ({ deadline: Date.now() + 10_000 });

const { quorate } = loadPackageDefinition(loadSync('quorate/v1/store.proto', { includeDirs: [protos] }));
const stores = new quorate.v1.StoreService(endpoint, credentials.createInsecure());
const admin = new Metadata();
admin.set('authorization', `Bearer ${key}`);
const { store } = await promisify(stores.createStore).call(stores, { name }, admin, soon());
stores.close();

const client = v1.NewClient(key, endpoint, v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS);
const tenant = new Metadata();
tenant.set('quorate-store', store.id);
const schema = 'definition person {}\ndefinition report { relation reader: person }';
await client.promises.writeSchema({ schema }, tenant, soon());
const subject = v1.SubjectReference.create({ object: { objectType: 'person', objectId: 'ada' } });
const relationship = { resource: { objectType: 'report', objectId: 'q1' }, relation: 'reader', subject };
const updates = [{ operation: v1.RelationshipUpdate_Operation.TOUCH, relationship }];
const { writtenAt } = await client.promises.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }), tenant, soon());

const consistency = { requirement: { oneofKind: 'atLeastAsFresh', atLeastAsFresh: writtenAt } };
const request = v1.LookupResourcesRequest.create({ resourceObjectType: 'report', permission: 'reader', subject, consistency });
// Not `client.promises.lookupResources`: it drops the metadata, and the list would be that of the default store.
for await (const found of client.lookupResources(request, tenant, soon())) {
  console.log(`${store.name} has ${found.resourceObjectId}`);
}
client.close();
