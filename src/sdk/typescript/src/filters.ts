// List filters: the description of a table, the condition that Quorate returns for it, and its forms for database libraries.

import { randomBytes } from 'node:crypto';
import { types } from 'node:util';
import { type JsonValue, type MessageInitShape, toJson } from '@bufbuild/protobuf';
import { ValueSchema } from '@bufbuild/protobuf/wkt';
import * as wire from '../generated/quorate/v1/filter_pb.js';
import { InvalidRequest, QuorateError } from './errors.js';
import { type CheckOptions, invalid, optionalText, requireObject, requireOptions, toFlag } from './options.js';
import type { Names, ObjectName } from './references.js';
import { FILTER, refuseBypass } from './sql_guard.js';

export type ColumnType =
  'text' | 'integer' | 'double' | 'boolean' | 'uuid' | 'uuid-hex' | 'uuid-bytes' | 'timestamp' | 'timestamptz';

/** How a table stores the id, a relation or an attribute: see "Describe the columns" in docs/develop/filters.md. */
export interface Column {
  /** The default is `id`, or the name of the relation. */
  name?: string;
  type?: ColumnType;
  notNull?: boolean;
  /** The cluster has the value in lower case. */
  lower?: boolean;
  /** The cluster has the value without surrounding spaces. */
  trim?: boolean;
  /** The cluster has this before the value. */
  prefix?: string;
  /** For a flag that is stored as text or as a number, such as `Y`. */
  trueValue?: string;
  falseValue?: string;
}

/** The description of a table. A string is the name of a column whose type is not described. */
export interface Table {
  id?: Column | string;
  /** The relations and attributes that the table has as columns, by their names in the schema. */
  columns?: Readonly<Record<string, Column | string>>;
  /** Selects only rows with these values in some of `columns`. For a relation, give a pair. */
  fixed?: Readonly<Record<string, string | number | bigint | boolean | ObjectName>>;
}

export interface FilterOptions extends Table, CheckOptions {
  /** The default is `postgresql`. */
  dialect?: 'postgresql' | 'mysql' | 'sqlite' | 'elasticsearch';
  /** The table's name or alias in your query, which then qualifies every column. */
  alias?: string;
  /** How your driver marks a parameter. The default is `$1` for PostgreSQL, and else `?`. */
  placeholder?: '$1' | '?' | '%s' | ':p1' | '@p1' | '%(p1)s';
  /** How many numbered parameters come before the filter. `sql` needs no offset. */
  placeholderOffset?: number;
}

/** A condition that is true for the rows that the subject may see. Combine it with others only by `AND`. */
export class Filter {
  /** SQL for `WHERE`; for Elasticsearch, a query as JSON. */
  readonly condition: string;
  readonly parameters: string[];
  /** With named placeholders: the name of each parameter. */
  readonly parameterNames: string[];
  readonly zookie: string;
  /** Whether rows may be left out because no check could decide them. */
  readonly incomplete: boolean;
  readonly missingContext: readonly string[];
  readonly #suitsPg: boolean;
  readonly #isSplittable: boolean;

  /** @internal */
  constructor(response: wire.FilterResourcesResponse, options: FilterOptions) {
    const { dialect = 'postgresql', placeholder = '$1', placeholderOffset = 0 } = options;
    this.condition = dialect === 'elasticsearch' ? response.elasticsearchQuery : (response.sql?.condition ?? '');
    if (!this.condition) throw new QuorateError('the answer has no condition');
    this.parameters = response.sql?.parameters ?? [];
    this.parameterNames = response.sql?.parameterNames ?? [];
    ({ zookie: this.zookie, incomplete: this.incomplete, missingContext: this.missingContext } = summary(response));
    this.#suitsPg = dialect === 'postgresql' && placeholder === '$1' && placeholderOffset === 0;
    this.#isSplittable = dialect !== 'elasticsearch' && (placeholder === '$1' || placeholder === '?');
  }

  /** The filter as a fragment of a library with SQL templates, such as Drizzle, Kysely or postgres.js: `filter.into(sql)`. */
  into<Fragment>(tag: (parts: TemplateStringsArray, ...parameters: string[]) => Fragment): Fragment {
    // This package's tag must see the filter, to refuse an OR beside it.
    if ((tag as unknown) === sql && this.#suitsPg) return sql`${this}` as Fragment;
    const parts = this.#parts();
    return tag(Object.assign(parts, { raw: [...parts] }), ...this.parameters);
  }

  /** The condition with `?`, and its parameters, as Knex takes them: `whereRaw(...filter.positional())`. */
  positional(): [condition: string, parameters: string[]] {
    return [this.#parts().join('?'), [...this.parameters]];
  }

  /** The condition with `:name`, and its parameters, for TypeORM and Sequelize. No two filters share a name. */
  named(): [condition: string, parameters: Record<string, string>] {
    const prefix = `q${randomBytes(8).toString('hex')}_`;
    const condition = this.#parts().reduce((text, part, number) => `${text}:${prefix}${number}${part}`);
    return [condition, Object.fromEntries(this.parameters.map((parameter, at) => [`${prefix}${at + 1}`, parameter]))];
  }

  /** The text around the parameters. A condition has each placeholder once, in order, and nothing else that looks like one. */
  #parts(): string[] {
    if (!this.#isSplittable) throw new InvalidRequest('this needs a filter in SQL, without the option `placeholder`');
    const parts = `(${this.condition})`.split(/\$\d+|\?/);
    if (parts.length !== this.parameters.length + 1) throw new QuorateError('the condition does not match its parameters');
    return parts;
  }

  /** @internal */
  after(count: number): string {
    if (!this.#suitsPg) throw new InvalidRequest('`sql` needs a filter with the default dialect, placeholder and offset');
    // A condition has no other `$` before a digit: its strings are parameters, and a column's name cannot have one.
    return `(${this.condition.replace(/\$(\d+)/g, (_, number: string) => `$${Number(number) + count}`)})`;
  }
}

/** @internal Without `await`, `filter.condition` would be undefined, and some libraries would then select every row. */
export function requireAwait<T>(promise: Promise<T>): Promise<T> {
  return Object.defineProperty(promise, 'condition', {
    get() {
      throw invalid('the filter', 'awaited', promise);
    },
  });
}

/** The argument of `pool.query` in `pg`. */
export interface Query {
  text: string;
  values: unknown[];
}

/** The template of each query, to number its parameters again inside another query. */
const templates = new WeakMap<object, [parts: readonly string[], inserted: unknown[]]>();

/**
 * A query for `pg`. A filter becomes its condition, another `sql` becomes its text, and any other value becomes a parameter:
 * `` pool.query(sql`SELECT * FROM notes WHERE ${visible} LIMIT ${size}`) ``.
 */
export function sql(parts: TemplateStringsArray, ...inserted: unknown[]): Query {
  if (!Array.isArray(parts)) throw new InvalidRequest('`sql` is a template tag: write sql`…`, without parentheses');
  const query: Query = { text: '', values: [] };
  refuseBypass(append(query, parts, inserted));
  templates.set(query, [parts, inserted]);
  return query;
}

/** Returns the appended text, with `FILTER` for each filter, and without parameters. */
function append(query: Query, parts: readonly string[], inserted: unknown[]): string {
  let outline = `${parts[0]}`;
  query.text += parts[0];
  for (const [at, given] of inserted.entries()) {
    if (types.isPromise(given)) throw invalid('a value in `sql`', 'a filter or a parameter', given);
    const template = templates.get(given as object);
    if (template) {
      outline += append(query, ...template);
    } else if (given instanceof Filter) {
      query.text += given.after(query.values.length);
      query.values = query.values.concat(given.parameters);
      outline += FILTER;
    } else {
      query.text += `$${query.values.push(given)}`;
    }
    query.text += parts[at + 1];
    outline += ` ${parts[at + 1]}`;
  }
  return outline;
}

export type PlanOperand = { operator: string; operands: PlanOperand[] } | { name: string } | { value: JsonValue };

/** A filter as a tree, for `toPrisma`. Cerbos' adapters for ORMs take this form too. */
export interface QueryPlan extends Pick<Filter, 'zookie' | 'incomplete' | 'missingContext'> {
  readonly kind: 'KIND_ALWAYS_ALLOWED' | 'KIND_ALWAYS_DENIED' | 'KIND_CONDITIONAL';
  readonly condition: PlanOperand | undefined;
  /** The column's name for each variable of the condition. */
  readonly columnNames?: Readonly<Record<string, string>>;
  /** The names of the columns that are described as text, or without a type. */
  readonly textColumns?: readonly string[];
}

export const ID_VARIABLE = 'request.resource.id';
export const TABLE_OPTIONS = ['id', 'columns', 'fixed'];
export const SQL_OPTIONS = ['dialect', 'alias', 'placeholder', 'placeholderOffset'];
const COLUMN_OPTIONS = ['name', 'type', 'notNull', 'lower', 'trim', 'prefix', 'trueValue', 'falseValue'];

const { FilterColumn_Type: Type, FilterFormat: Format, FilterPlan_Kind: Kind } = wire;
const TYPES = new Map<ColumnType | undefined, wire.FilterColumn_Type>([
  [undefined, Type.UNSPECIFIED],
  ['text', Type.TEXT],
  ['integer', Type.INTEGER],
  ['double', Type.DOUBLE],
  ['boolean', Type.BOOLEAN],
  ['uuid', Type.UUID],
  ['uuid-hex', Type.UUID_HEX],
  ['uuid-bytes', Type.UUID_BYTES],
  ['timestamp', Type.TIMESTAMP],
  ['timestamptz', Type.TIMESTAMPTZ],
]);
const FORMATS = new Map<FilterOptions['dialect'], wire.FilterFormat>([
  [undefined, Format.POSTGRESQL],
  ['postgresql', Format.POSTGRESQL],
  ['mysql', Format.MYSQL],
  ['sqlite', Format.SQLITE],
  ['elasticsearch', Format.ELASTICSEARCH],
]);

function lookUp<Key, Found>(what: string, table: Map<Key, Found>, key: Key): Found {
  const found = table.get(key);
  if (found === undefined) throw invalid(what, `one of ${[...table.keys()].filter(Boolean).join(', ')}`, key);
  return found;
}

/** @internal */
export type Description = Omit<MessageInitShape<typeof wire.FilterResourcesRequestSchema>, '$typeName' | '$unknown'>;

/** @internal The fields of a request that describe the table, and ask for a plan or for the dialect of `options`. */
export function describe(options: FilterOptions, names: Names, isPlan: boolean): Description {
  const alias = optionalText('alias', options.alias);
  const toColumn = (field: string, given: Column | string, byDefault: string) => {
    const column = typeof given === 'string' ? { name: given } : given;
    requireOptions(column, COLUMN_OPTIONS, `the options of the column \`${field}\``);
    const name = optionalText(`the name of \`${field}\``, column.name) || byDefault;
    const storage = {
      type: lookUp(`the type of \`${field}\``, TYPES, column.type),
      notNull: toFlag('notNull', column.notNull),
      lower: toFlag('lower', column.lower),
      trim: toFlag('trim', column.trim),
      prefix: column.prefix,
      trueValue: column.trueValue,
      falseValue: column.falseValue,
    };
    return { field, name: alias ? `${alias}.${name}` : name, storage };
  };
  const id = toColumn('id', options.id ?? {}, options.dialect === 'elasticsearch' ? '_id' : 'id');
  const columns = Object.entries(requireObject('columns', options.columns ?? {})).map(([field, it]) =>
    toColumn(field, it, field),
  );
  const fixed = Object.entries(requireObject('fixed', options.fixed ?? {})).map(([field, given]) => [
    field,
    names.fixedValue(`the fixed value of \`${field}\``, given),
  ]);
  return {
    format: isPlan ? Format.PLAN : lookUp('dialect', FORMATS, options.dialect),
    escapedIds: names.escapeIds,
    idColumn: id.name,
    idType: id.storage,
    columns: columns.map(({ field }) => field),
    columnNames: Object.fromEntries(columns.map(({ field, name }) => [field, name])),
    columnTypes: Object.fromEntries(columns.map(({ field, storage }) => [field, storage])),
    fixedValues: Object.fromEntries(fixed),
    placeholder: optionalText('placeholder', options.placeholder),
    placeholderOffset: options.placeholderOffset,
  };
}

/** @internal */
export function toQueryPlan(response: wire.FilterResourcesResponse, table: Description): QueryPlan {
  const { kind, condition } = response.filter ?? {};
  const columns = Object.entries(table.columnNames ?? {}).map(([field, name]) => [`request.resource.attr.${field}`, name]);
  const columnNames = Object.fromEntries([[ID_VARIABLE, table.idColumn], ...columns]);
  const isText = (column?: { type?: wire.FilterColumn_Type }): boolean => !column?.type || column.type === Type.TEXT;
  const texts = Object.entries(table.columnNames ?? {}).filter(([field]) => isText(table.columnTypes?.[field]));
  const textColumns = [...(isText(table.idType) ? [table.idColumn ?? ''] : []), ...texts.map(([, name]) => name)];
  const rest = { columnNames, textColumns, ...summary(response) };
  if (kind === Kind.CONDITIONAL) return { kind: 'KIND_CONDITIONAL', condition: toOperand(condition), ...rest };
  return { kind: kind === Kind.ALWAYS_ALLOWED ? 'KIND_ALWAYS_ALLOWED' : 'KIND_ALWAYS_DENIED', condition: undefined, ...rest };
}

function toOperand(operand: wire.FilterOperand | undefined): PlanOperand {
  const node = operand?.node;
  if (node?.case === 'expression') return { operator: node.value.operator, operands: node.value.operands.map(toOperand) };
  if (node?.case === 'variable') return { name: node.value };
  if (node?.case === 'value') return { value: toJson(ValueSchema, node.value) };
  throw new QuorateError('the query plan has a node that this client does not know');
}

function summary(response: wire.FilterResourcesResponse): Pick<Filter, 'zookie' | 'incomplete' | 'missingContext'> {
  const { filteredAt, incomplete, missingRequiredContext } = response;
  if (missingRequiredContext.length > 0 && response.filter?.kind === Kind.ALWAYS_DENIED) {
    throw new InvalidRequest(`this filter would select no row, because \`context\` lacks ${missingRequiredContext.join(', ')}`);
  }
  return { zookie: filteredAt?.token ?? '', incomplete, missingContext: missingRequiredContext };
}
