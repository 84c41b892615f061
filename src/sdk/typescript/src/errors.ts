// The errors that applications catch. docs/reference/errors.md lists the codes and reasons.

/** What a failed write changed, over all of its attempts. */
export type Effect = 'none' | 'unknown' | 'stored' | 'partial';

export type ErrorFields = Partial<
  Pick<QuorateError, 'code' | 'reason' | 'effect' | 'details' | 'zookie' | 'idempotencyKey'>
> & { cause?: unknown };

/** Any error of this package. Treat a failed check as a denial. */
export class QuorateError extends Error {
  /** The name of the gRPC code, such as `UNAVAILABLE`. */
  readonly code: string;
  /** The reason that a node gave, such as `UNKNOWN_DEFINITION`. */
  readonly reason: string | undefined;
  readonly effect: Effect;
  readonly details: Readonly<Record<string, string>>;
  /** The zookie of a write that is stored but not enforced, or of the state in which a check was denied. */
  readonly zookie: string | undefined;
  /** After the effect `unknown`, repeat the write with this key. */
  readonly idempotencyKey: string | undefined;

  constructor(message: string, fields: ErrorFields = {}) {
    super(message, fields.cause === undefined ? {} : { cause: fields.cause });
    this.name = new.target.name;
    this.code = fields.code ?? 'INTERNAL';
    this.reason = fields.reason;
    this.effect = fields.effect ?? 'none';
    this.details = fields.details ?? {};
    this.zookie = fields.zookie;
    this.idempotencyKey = fields.idempotencyKey;
  }
}

/** The subject does not have the permission. */
export class Denied extends QuorateError {
  /** If the answer was conditional: the caveat parameters that the context lacks. */
  readonly missingContext: readonly string[];

  constructor(message: string, fields: ErrorFields & { missingContext?: readonly string[] } = {}) {
    super(message, { code: 'PERMISSION_DENIED', ...fields });
    this.missingContext = fields.missingContext ?? [];
  }
}

/** An argument or a setting is malformed, as the client or a node found. */
export class InvalidRequest extends QuorateError {
  constructor(message: string, fields: ErrorFields = {}) {
    super(message, { code: 'INVALID_ARGUMENT', ...fields });
  }
}

/** The application's API key is unknown, or may not make the call. This says nothing about the subject. */
export class KeyRefused extends QuorateError {}

/** There is no such store, or the store has no schema. */
export class NotFound extends QuorateError {}

/** The relationship or the store that the call should create exists. */
export class AlreadyExists extends QuorateError {}

/** A precondition of the write did not hold. */
export class PreconditionFailed extends QuorateError {}

/** The write is stored at `zookie`, but a node or an edge may still answer without it. */
export class NotEnforced extends QuorateError {}

/** The zookie is damaged, of another cluster, or outside the retained history. */
export class ZookieRefused extends QuorateError {}

/** The call's `signal` has aborted, with the reason `cause`. A write may still take effect: see `effect`. */
export class AbortError extends QuorateError {
  /** @internal */
  static of(signal: AbortSignal, fields: ErrorFields = {}): AbortError {
    return new AbortError('the call was aborted', { ...fields, code: 'CANCELLED', cause: signal.reason });
  }
}

/** No node served the call before its deadline. */
export class Unavailable extends QuorateError {}
