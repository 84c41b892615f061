// Compiled but not run: the package's types accept what the manual shows, and refuse typical mistakes.
import {
  Client,
  Denied,
  Everyone,
  QuorateError,
  everyone,
  matching,
  members,
  mustExist,
  remove,
  sql,
  touch,
} from 'quorate-client';
import type { Change, Effect, Explanation, Table, Written } from 'quorate-client';
export type { Check, ConditionalWriteOptions, ErrorFields, JsonObject, Members, PrismaWhere, Retry } from 'quorate-client';

const quorate = Client.fromEnv({ key: process.env.KEY, consistency: 'fast' });
declare const row: { id: number; zookie: string | null };

const written: Written = await quorate.grant(['note', row.id], 'viewer', members('group:eng', 'member'), { expiresAt: null });
await quorate.write([touch('note:7', 'viewer', everyone('user')), remove('note:7', 'viewer', 'user:ann')], {
  preconditions: [mustExist(matching({ resource: 'note:7' }))],
});
const allowed: boolean = await quorate.check('note:7', 'view', 'user:ann', { atLeast: [written, row.zookie] });
await quorate.checkMany([['note:7', 'view', 'user:ann', { amount: 5 }]]);
const ids: string[] = await quorate.lookupResources('note', 'view', 'user:ann').toArray();
await quorate.checkMany(ids.map((id) => [['note', id], 'view', 'user:ann']));
for await (const found of quorate.lookupSubjects('note:7', 'view', 'user')) {
  ids.push(...(found instanceof Everyone ? found.excluded : [found]));
}
for await (const { resource, relation, subject } of quorate.relationships(matching({ subject: 'user:ann' }))) {
  await quorate.revoke(resource, relation, subject);
}
interface Network {
  ip: string;
}
declare const context: Network;
await quorate.withActor('ann').check('note:7', 'view', 'user:ann', { context, signal: AbortSignal.timeout(1) });
const changes: AsyncIterable<Change> = quorate.watch({ after: row.zookie });
const NOTES: Table = { id: { type: 'integer' }, columns: { parent: { name: 'folder_id', type: 'uuid' }, owner: 'owner' } };
const query: { text: string; values: unknown[] } = sql`SELECT ${await quorate.filter('note', 'view', 'user:ann', NOTES)}`;
const effect = (error: unknown): Effect | readonly string[] | undefined =>
  error instanceof Denied ? error.missingContext : error instanceof QuorateError ? error.effect : undefined;
const relationships = [touch('group:eng', 'member', 'user:ann')];
const why: Explanation = await quorate.explain('note:7', 'view', 'user:ann', { relationships });
export { allowed, changes, effect, query, why };

// @ts-expect-error: a misspelled option
await quorate.grant('note:7', 'viewer', 'user:ann', { expires: new Date() });
// @ts-expect-error: an id that may be missing
await quorate.check(['note', row.zookie], 'view', 'user:ann');
// @ts-expect-error: a set of subjects is no resource
await quorate.check(members('group:eng', 'member'), 'view', 'user:ann');
// @ts-expect-error: a pattern is no update
await quorate.write([matching({ resource: 'note:7' })]);
// @ts-expect-error: the check of a change takes no contextual relationships
await quorate.authorizeChange('note:7', 'view', 'user:ann', { relationships });
// @ts-expect-error: a list that may be missing
await quorate.check('note:7', 'view', 'user:ann', { relationships: undefined });
// @ts-expect-error: a suspension needs a reason
await quorate.suspend('user:ann', {});
