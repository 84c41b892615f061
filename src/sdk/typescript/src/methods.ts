// Finds any method of the API by its name, for `Client.call`, and says whether it may be retried.

import { type DescMethod, createFileRegistry, fromBinary } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import { DESCRIPTORS } from '../generated/descriptors.js';
import { InvalidRequest } from './errors.js';
import type { Call } from './failover.js';

/** A method with another name counts as a write. */
const READS = new RegExp(
  '^(Experimental|Bulk)?(Check|Computable|ContentChangeCheck|Count|Dependent|Diff|Digest|Expand|Export|Filter|Get|List|' +
    'Lookup|Overview|Plan|Read|Reflect|Status|Validate|Wait)(?![a-z])',
);

/** The writes that remember an idempotency key: see docs/reference/metadata.md. */
const KEYED_WRITES = [
  'WriteRelationships',
  'DeleteRelationships',
  'DeleteObject',
  'SetRelation',
  'Resume',
  'WriteSchema',
  'ReplaceSchema',
  'KeepSchema',
  'ExperimentalRegisterRelationshipCounter',
  'ExperimentalUnregisterRelationshipCounter',
];

/** `call` sends these once. Their key guards against a proxy's retries. */
const KEYED_BUT_SENT_ONCE = ['Suspend', 'UndoRelationships'];

/** The writes that can take access away, and obey `quorate-await`. */
const AWAITED_WRITES = [
  ...['WriteRelationships', 'DeleteRelationships', 'DeleteObject', 'SetRelation', 'UndoRelationships', 'Suspend'],
  ...['WriteSchema', 'ReplaceSchema', 'ReleaseSchema', 'RetireSchema', 'SetFloors', 'SetPointMode', 'SetStoreState'],
  ...['StartRollout', 'StepRollout', 'FinishRollout', 'StopRollout'],
];

let methods: DescMethod[] | undefined;

/** `name` is `ListStores`, or `quorate.v1.StoreService/ListStores`. */
export function findMethod(name: string): { method: DescMethod; kind: Call['kind']; takesKey: boolean; canRevoke: boolean } {
  methods ??= [...createFileRegistry(fromBinary(FileDescriptorSetSchema, Buffer.from(DESCRIPTORS, 'base64')))].flatMap((it) =>
    it.kind === 'service' ? it.methods : [],
  );
  const fullName = (it: DescMethod): string => `${it.parent.typeName}/${it.name}`;
  const [method, ...others] = methods.filter((it) => it.name === name || fullName(it) === name);
  if (!method) throw new InvalidRequest(`authzed.api.v1 and quorate.v1 have no method ${JSON.stringify(name)}`);
  if (others.length > 0) throw new InvalidRequest(`write one of: ${[method, ...others].map(fullName).join(', ')}`);
  if (method.name === 'Watch') throw new InvalidRequest('Watch does not end: use `watch`');
  if (method.methodKind !== 'unary' && method.methodKind !== 'server_streaming') {
    throw new InvalidRequest(`${method.name} takes a stream of requests, which \`call\` cannot send`);
  }
  const kind = READS.test(method.name) ? 'read' : KEYED_WRITES.includes(method.name) ? 'keyed write' : 'write';
  const takesKey = kind === 'keyed write' || KEYED_BUT_SENT_ONCE.includes(method.name);
  return { method, kind, takesKey, canRevoke: AWAITED_WRITES.includes(method.name) };
}
