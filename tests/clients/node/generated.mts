// Reads lists of no, one and several results, with a client that is generated from /openapi.json.

import createClient from 'openapi-fetch';
import type { components, paths } from './api.mjs';

type Schemas = components['schemas'];
type Line = { result?: Schemas['authzed.api.v1.LookupResourcesResponse']; error?: Schemas['google.rpc.Status'] };

const client = createClient<paths>({ baseUrl: process.argv[2], headers: { authorization: 'Bearer generated' } });
const subject = { object: { objectType: 'person', objectId: 'ada' } };

async function list(body: Schemas['authzed.api.v1.LookupResourcesRequest']) {
  const { data, error, response } = await client.POST('/v1/permissions/resources', { body, parseAs: 'text' });
  if (!response.ok) throw new Error(JSON.stringify(error));
  const lines: Line[] = (data ?? '').split('\n').filter(Boolean).map((line) => JSON.parse(line));
  if (lines.at(-1)?.error) throw new Error(lines.at(-1)?.error?.message);
  return lines.map((line) => line.result?.resourceObjectId);
}

await client.POST('/v1/schema/write', { body: { schema: 'definition person {}\ndefinition report { relation reader: person }' } });
const lists = [];
for (const ids of [[], ['q1'], ['q2', 'q3']]) {
  for (const objectId of ids) {
    const relationship = { resource: { objectType: 'report', objectId }, relation: 'reader', subject };
    await client.POST('/v1/relationships/write', { body: { updates: [{ operation: 'OPERATION_TOUCH', relationship }] } });
  }
  const found = await list({ resourceObjectType: 'report', permission: 'reader', subject, consistency: { fullyConsistent: true } });
  lists.push(found.sort());
}
console.log(JSON.stringify(lists));
