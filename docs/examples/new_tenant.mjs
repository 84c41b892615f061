// Creates a store for a new tenant through `quorate.v1`, writes to it, and lists from it with SpiceDB's client for Node.
//
//     npm install @authzed/authzed-node @grpc/grpc-js @grpc/proto-loader
//     node new_tenant.mjs PATH/TO/proto acme
//
// Environment: QUORATE_ENDPOINT, QUORATE_KEY. The defaults are those of `quorate dev`.

import { promisify } from 'node:util';
import { v1 } from '@authzed/authzed-node';
import { loadPackageDefinition } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import { call, channel, connect } from './quorate_connection.mts';

const [protos, name] = process.argv.slice(2);
const endpoints = process.env.QUORATE_ENDPOINT ?? '127.0.0.1:50051';
const key = process.env.QUORATE_KEY ?? 'quorate-dev';

const { quorate } = loadPackageDefinition(loadSync('quorate/v1/store.proto', { includeDirs: [protos] }));
const stores = new quorate.v1.StoreService(...channel({ endpoints, key }));
const { store } = await call((metadata, options) => promisify(stores.createStore).call(stores, { name }, metadata, options));
stores.close();

const client = connect({ endpoints, key, store: store.id });
const schema = 'definition person {}\ndefinition report { relation reader: person }';
await call((metadata, options) => client.promises.writeSchema({ schema }, metadata, options));
const subject = v1.SubjectReference.create({ object: { objectType: 'person', objectId: 'ada' } });
const relationship = { resource: { objectType: 'report', objectId: 'q1' }, relation: 'reader', subject };
const updates = [{ operation: v1.RelationshipUpdate_Operation.TOUCH, relationship }];
const write = v1.WriteRelationshipsRequest.create({ updates });
const { writtenAt } = await call((metadata, options) => client.promises.writeRelationships(write, metadata, options));

const consistency = { requirement: { oneofKind: 'atLeastAsFresh', atLeastAsFresh: writtenAt } };
const request = v1.LookupResourcesRequest.create({ resourceObjectType: 'report', permission: 'reader', subject, consistency });
// Not `client.promises.lookupResources`, which drops the metadata and the deadline.
for (const found of await call((metadata, options) => client.lookupResources(request, metadata, options).toArray())) {
  console.log(`${store.name} has ${found.resourceObjectId}`);
}
client.close();
