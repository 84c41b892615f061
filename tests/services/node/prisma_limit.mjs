// Runs filters whose lists are around Prisma's limit on parameters, where Prisma splits a query, in each place that takes a
// `where`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PrismaLibSql } from '@prisma/adapter-libsql';
import { PrismaClient } from '@prisma/client';
import { toPrisma } from 'quorate-client';

/** For `catch`: Prisma may refuse a query for its length, but for nothing else. */
function refusedForLength(error) {
  if (error.code !== 'P2029') throw error;
}

const upTo = (length) => Array.from({ length }, (_, at) => at + 1);
const node = (operator, ...operands) => ({ operator, operands });
const among = (ids) => node('in', { name: 'request.resource.id' }, { value: ids });
const whereOf = (condition) =>
  toPrisma({ kind: 'KIND_CONDITIONAL', condition, columnNames: { 'request.resource.id': 'id' } }, { dialect: 'sqlite' });
const idsOf = (rows) => rows.map((row) => row.id).sort((one, other) => one - other);

test('no query selects a forbidden row', async () => {
  const prisma = new PrismaClient({ adapter: new PrismaLibSql({ url: 'file::memory:?cache=shared' }) });
  const limit = 999;
  const all = upTo(limit + 50);
  await prisma.$executeRaw`CREATE TABLE folder (id integer PRIMARY KEY)`;
  await prisma.$executeRaw`CREATE TABLE note (id integer PRIMARY KEY, parent integer, title text)`;
  await prisma.folder.createMany({ data: all.map((id) => ({ id })) });
  await prisma.note.createMany({ data: all.map((id) => ({ id, parent: id })) });

  const direct = async (where) => idsOf(await prisma.note.findMany({ where }));
  const throughRelation = async (where) => idsOf(await prisma.folder.findMany({ where: { notes: { some: where } } }));
  const counted = async (where) => {
    const folders = await prisma.folder.findMany({ include: { _count: { select: { notes: { where } } } } });
    return idsOf(folders.filter((it) => it._count.notes > 0));
  };
  const leaked = await throughRelation({ id: { notIn: upTo(limit + 1) } });
  assert.ok(leaked.includes(1), 'Prisma no longer splits a plain list of bans, so this test shows nothing');

  for (const beyond of [-40, -30, -10, 1, 10, 40]) {
    const listed = upTo(limit + beyond);
    for (const [where, allowed] of [
      [whereOf(node('not', among(listed))), all.slice(listed.length)],
      [whereOf(node('or', among(listed), among(all.slice(-2)))), [...listed, ...all.slice(-2)]],
    ]) {
      for (const query of [direct, throughRelation, counted]) {
        const ids = await query(where).catch(beyond === -40 ? undefined : refusedForLength);
        // Just beyond the limit, a relation's filter can repeat rows.
        const mayRepeat = query !== direct && Math.abs(beyond) < 40;
        if (ids) assert.deepEqual(mayRepeat ? [...new Set(ids)] : ids, allowed, `${query.name}, ${listed.length} ids`);
      }
      const updated = await prisma.note.updateMany({ where, data: { title: '' } }).catch(refusedForLength);
      if (updated) assert.equal(updated.count, allowed.length);
    }
  }
});
