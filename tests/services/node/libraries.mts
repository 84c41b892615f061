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
import { DataTypes, Op, Sequelize, literal } from 'sequelize';
import { DataSource } from 'typeorm';

const url = process.env.DATABASE_URL ?? '';
const pool = new pg.Pool({ connectionString: url });
const kysely = new kyselyOrm.Kysely<Record<string, { n: number }>>({ dialect: new kyselyOrm.PostgresDialect({ pool }) });
const postgresJs = postgres(url);
const knex = makeKnex({ client: 'pg', connection: url });
const typeorm = await new DataSource({ type: 'postgres', url }).initialize();
const sequelize = new Sequelize(url.replace(/\?.*/, ''), { logging: false });
const sqlite = new PrismaClient({ adapter: new PrismaLibSql({ url: `file:${process.env.SQLITE_FILE}` }) });

/** Selects the rows that pass two filters, in a query that also has a parameter of its own. */
type Select = (table: string, visible: Filter, other: Filter) => Promise<readonly unknown[]>;

export const IN_POSTGRESQL: Record<string, Select> = {
  async Drizzle(table, visible, other) {
    const { and, gte, sql } = drizzleOrm;
    const notes = pgTable(table, { n: integer() });
    const yours = and(gte(notes.n, 0), other.into(sql));
    const query = drizzle(pool).select().from(notes);
    return query.where(and(yours, visible.into(sql)));
  },
  async Kysely(table, visible, other) {
    const { sql } = kyselyOrm;
    const query = kysely.selectFrom(table).select('n').where('n', '>=', 0);
    return query
      .where(visible.into(sql<boolean>))
      .where(other.into(sql<boolean>))
      .execute();
  },
  async 'postgres.js'(table, visible, other) {
    const sql = postgresJs;
    return sql`SELECT n FROM ${sql(table)} WHERE n >= ${0} AND ${visible.into(sql)} AND ${other.into(sql)}`;
  },
  async Knex(table, visible, other) {
    const query = knex(table).select('n').where('n', '>=', 0);
    return query.whereRaw(...visible.positional()).whereRaw(...other.positional());
  },
  async TypeORM(table, visible, other) {
    const query = typeorm.createQueryBuilder().select('n').from(table, 'note').where('n >= :p1', { p1: 0 });
    return query
      .andWhere(...visible.named())
      .andWhere(...other.named())
      .getRawMany();
  },
  async Sequelize(tableName, visible, other) {
    const [first, firstReplacements] = other.named();
    const defaultScope = { where: { [Op.and]: literal(first), n: { [Op.gte]: 0 } } };
    const options = { tableName, timestamps: false, defaultScope, whereMergeStrategy: 'and' } as const;
    const Note = sequelize.define(tableName, { n: { type: DataTypes.INTEGER, primaryKey: true } }, options);
    const [condition, replacements] = visible.named();
    Object.assign(replacements, firstReplacements);
    return Note.findAll({ where: literal(condition), replacements });
  },
};

export async function inSqlite(table: string, visible: Filter): Promise<unknown[]> {
  return sqlite.$queryRaw`SELECT n FROM ${Prisma.raw(table)} WHERE n >= ${0} AND ${visible.into(Prisma.sql)}`;
}

/** Is only compiled. */
export const wheresOf = (plan: QueryPlan): [Prisma.noteWhereInput, Prisma.noteWhereInput, Prisma.folderWhereInput] => [
  toPrisma(plan),
  { AND: [toPrisma(plan), { title: '' }], folder: toPrisma(plan) },
  { notes: { some: toPrisma(plan) } },
];

export async function close(): Promise<void> {
  await Promise.all([pool.end(), postgresJs.end(), knex.destroy(), typeorm.destroy(), sequelize.close()]);
  await sqlite.$disconnect();
}
