// The public interface of quorate-client. The manual is docs/develop/typescript.md.

export { Client } from './client.js';
export type { Check, ConditionalWriteOptions } from './client.js';
export type { JsonObject, JsonValue } from '@bufbuild/protobuf';
export type { Decision, DeletedObject, List, Resumed, Suspended, Written } from './results.js';
export type { Explanation, Proof, Step, Verdict } from './explanations.js';
export type {
  CallOptions,
  CheckOptions,
  CommonOptions,
  Consistency,
  Context,
  ReadOptions,
  ResumeOptions,
  SuspendOptions,
  WaitOptions,
  WriteOptions,
  Zookie,
} from './options.js';
export type { Retry, Settings } from './settings.js';
export { Everyone, everyone, members, value } from './references.js';
export type { Id, Members, ObjectName, Reference, SubjectName, Value, ValueType } from './references.js';
export { create, matching, mustExist, mustNotExist, remove, touch } from './relationships.js';
export type { Matching, Part, Pattern, Precondition, Qualifiers, Relationship, Update } from './relationships.js';
export { sql } from './filters.js';
export type { Column, ColumnType, Filter, FilterOptions, PlanOperand, Query, QueryPlan, Table } from './filters.js';
export { toPrisma } from './prisma.js';
export type { PrismaOptions, PrismaWhere } from './prisma.js';
export type { Change, WatchOptions } from './watch.js';
export {
  AbortError,
  AlreadyExists,
  Denied,
  InvalidRequest,
  KeyRefused,
  NotEnforced,
  NotFound,
  PreconditionFailed,
  QuorateError,
  Unavailable,
  ZookieRefused,
} from './errors.js';
export type { Effect, ErrorFields } from './errors.js';
