// Runs filters through more database libraries for Node, as a part of tests/filters/drivers.mjs. The manual quotes these lines.
import { PrismaLibSql } from '@prisma/adapter-libsql';
import { Prisma, PrismaClient } from '@prisma/client';
import * as drizzleOrm from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { integer, pgTable } from 'drizzle-orm/pg-core';
import makeKnex from 'knex';
import * as kyselyOrm from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import { type Filter, type QueryPlan, toPrisma } from 'quorate-client';
import { DataTypes, Sequelize } from 'sequelize';
import { DataSource } from 'typeorm';

const url = process.env.DATABASE_URL ?? '';
const pool = new pg.Pool({ connectionString: url });
const kysely = new kyselyOrm.Kysely<Record<string, { n: number }>>({ dialect: new kyselyOrm.PostgresDialect({ pool }) });
const postgresJs = postgres(url);
const knex = makeKnex({ client: 'pg', connection: url });
const typeorm = await new DataSource({ type: 'postgres', url }).initialize();
const sequelize = new Sequelize(url.replace(/\?.*/, ''), { logging: false });
const sqlite = new PrismaClient({ adapter: new PrismaLibSql({ url: `file:${process.env.SQLITE_FILE}` }) });

/** Selects the rows that pass two filters. `other` stands beside an OR without parentheses, which must not bypass `visible`. */
type Select = (table: string, visible: Filter, other: Filter) => Promise<readonly unknown[]>;

export const IN_POSTGRESQL: Record<string, Select> = {
  async Drizzle(name, visible, other) {
    const { sql } = drizzleOrm;
    const db = drizzle(pool);
    const table = pgTable(name, { n: integer() });
    const notes = db.select().from(table).where(visible.into(sql)).as('notes');
    const query = db.select().from(notes);
    return query.where(sql`${notes.n} < ${0} OR ${notes.n} IN (SELECT n FROM ${table} WHERE ${other.into(sql)})`);
  },
  async Kysely(table, visible, other) {
    const { sql } = kyselyOrm;
    const db = kysely;
    const query = db.selectFrom(db.selectFrom(table).selectAll().where(visible.into(sql<boolean>)).as('notes'));
    return query
      .select('notes.n')
      .where(sql<boolean>`n < ${0} OR ${other.into(sql)}`)
      .execute();
  },
  async 'postgres.js'(table, visible, other) {
    const sql = postgresJs;
    return sql`SELECT n FROM (SELECT * FROM ${sql(table)} WHERE ${visible.into(sql)}) AS notes WHERE n < ${0} OR ${other.into(sql)}`;
  },
  async Knex(table, visible, other) {
    const query = knex.from(knex(table).whereRaw(...visible.positional()).as('notes'));
    return query.select('n').where('n', '<', 0).orWhereRaw(...other.positional());
  },
  async TypeORM(table, visible, other) {
    const query = typeorm.createQueryBuilder().select('n').from(table, 'note');
    return query
      .innerJoin('(SELECT 1)', 'permitted', ...visible.named())
      .where('n < :p1', { p1: 0 })
      .orWhere(...other.named())
      .getRawMany();
  },
  async Sequelize(tableName, visible, other) {
    const Note = sequelize.define(tableName, { n: { type: DataTypes.INTEGER, primaryKey: true } }, { timestamps: false });
    const [condition, replacements] = visible.named();
    const [search, values] = other.named();
    Object.assign(replacements, values, { least: 0 });
    const text = `SELECT n FROM (SELECT * FROM ${tableName} WHERE ${condition}) AS notes WHERE n < :least OR ${search}`;
    return sequelize.query(text, { replacements, model: Note });
  },
};

export async function inSqlite(table: string, visible: Filter): Promise<unknown[]> {
  const notes = Prisma.sql`(SELECT * FROM ${Prisma.raw(table)} WHERE ${visible.into(Prisma.sql)}) AS notes`;
  return sqlite.$queryRaw`SELECT n FROM ${notes} WHERE n < ${0} OR n >= ${0}`;
}

const toWhere = (plan: QueryPlan) => toPrisma(plan, { dialect: 'sqlite' });

/** Is only compiled. */
export const wheresOf = (plan: QueryPlan): [Prisma.noteWhereInput, Prisma.noteWhereInput, Prisma.folderWhereInput] => [
  toWhere(plan),
  { AND: [toWhere(plan), { title: '' }], folder: toWhere(plan) },
  { notes: { some: toWhere(plan) } },
];

export async function close(): Promise<void> {
  await Promise.all([pool.end(), postgresJs.end(), knex.destroy(), typeorm.destroy(), sequelize.close()]);
  await sqlite.$disconnect();
}
