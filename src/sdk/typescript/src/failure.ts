// Classifies a failed attempt: whether it may be retried, whether it took effect, and which error the application gets.

import { BinaryReader, WireType } from '@bufbuild/protobuf/wire';
import { fromBinary } from '@bufbuild/protobuf';
import { DurationSchema, durationMs } from '@bufbuild/protobuf/wkt';
import { status as Code, type ServiceError } from '@grpc/grpc-js';
import { type Status, StatusSchema } from '../generated/google/rpc/status_pb.js';
import * as errors from './errors.js';

const TRANSIENT = [Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.ABORTED, Code.CANCELLED];
const FAULTS = [Code.INTERNAL, Code.UNKNOWN];
const ZOOKIE_REASONS = ['INVALID_ZOOKIE', 'FOREIGN_ZOOKIE', 'ZOOKIE_FROM_FUTURE', 'REVISION_EXPIRED'];
const ERRORS_BY_CODE: Partial<Record<Code, typeof errors.QuorateError>> = {
  [Code.INVALID_ARGUMENT]: errors.InvalidRequest,
  [Code.UNAUTHENTICATED]: errors.KeyRefused,
  [Code.PERMISSION_DENIED]: errors.KeyRefused,
  [Code.NOT_FOUND]: errors.NotFound,
  [Code.ALREADY_EXISTS]: errors.AlreadyExists,
};

export class Failure {
  /** Only an answer of Quorate has a reason; a proxy's error and a lost connection have none. */
  readonly reason: string | undefined;
  readonly details: Record<string, string> = {};
  readonly retryAfterMs: number = 0;

  constructor(
    readonly code: Code,
    readonly message: string,
    details: Status['details'] = [],
  ) {
    for (const { typeUrl, value } of details) {
      if (typeUrl.endsWith('/google.rpc.ErrorInfo')) {
        this.reason = text(value, 1).replace(/^ERROR_REASON_/, '');
        this.details = Object.fromEntries(fields(value, 3).map((entry) => [text(entry, 1), text(entry, 2)]));
      } else if (typeUrl.endsWith('/google.rpc.RetryInfo')) {
        for (const delay of fields(value, 1)) this.retryAfterMs = durationMs(fromBinary(DurationSchema, delay));
      }
    }
  }

  static of({ code, details: message, metadata }: ServiceError): Failure {
    const [status] = metadata?.get('grpc-status-details-bin') ?? [];
    try {
      return new Failure(code, message, status instanceof Buffer ? fromBinary(StatusSchema, status).details : []);
    } catch {
      // Unreadable details count as none, so the effect of a write is unknown.
      return new Failure(code, message);
    }
  }

  get codeName(): string {
    return Code[this.code] ?? 'UNKNOWN';
  }

  /** Whether the same request may succeed later. */
  get isTransient(): boolean {
    // Without a reason, a proxy has reset the stream.
    if (FAULTS.includes(this.code)) return this.reason === undefined;
    if (this.code !== Code.RESOURCE_EXHAUSTED) return TRANSIENT.includes(this.code) || this.reason === 'NOT_ENFORCED';
    // Disks, stores and the list of suspensions get room only when somebody makes it.
    const isFull = ['disk', 'relationships'].includes(this.details.limit_of ?? '') || this.details.limit === 'suspensions';
    return !isFull;
  }

  /** Whether the server reports a fault of its own, which others may not have. */
  get isFault(): boolean {
    return FAULTS.includes(this.code) && this.reason !== undefined;
  }

  /** For an edge's refusal: whether a node may serve the call. The edge's own key may be narrower than the client's. */
  get needsNode(): boolean {
    return this.code === Code.UNIMPLEMENTED || this.reason === 'SCOPE_MISSING';
  }

  /** What the attempt changed, if it was a write. */
  get effect(): errors.Effect {
    const stated = this.details.effect;
    if (stated !== undefined) return stated === 'none' || stated === 'stored' || stated === 'partial' ? stated : 'unknown';
    if (this.reason === 'NOT_ENFORCED') return 'stored';
    return this.reason === undefined || ['OUTCOME_UNKNOWN', 'INTERNAL', 'ANOTHER_LEADS'].includes(this.reason)
      ? 'unknown'
      : 'none';
  }

  /** The error of a call that ends with this failure, and whose attempts together had `effect`. */
  toError(effect: errors.Effect = 'none', idempotencyKey?: string): errors.QuorateError {
    const { codeName: code, reason, details } = this;
    const doubt = effect === 'unknown' ? '; the write may or may not have taken effect' : '';
    const fields = { code, reason, effect, details, zookie: details.zookie, idempotencyKey };
    return new this.errorType(`${this.message} (${reason ?? code})${doubt}`, fields);
  }

  private get errorType(): typeof errors.QuorateError {
    if (this.reason === 'NOT_ENFORCED') return errors.NotEnforced;
    if (this.reason === 'WRITE_OR_DELETE_PRECONDITION_FAILURE') return errors.PreconditionFailed;
    if (ZOOKIE_REASONS.includes(this.reason ?? '')) return errors.ZookieRefused;
    return this.isTransient ? errors.Unavailable : (ERRORS_BY_CODE[this.code] ?? errors.QuorateError);
  }
}

/** The length-delimited fields with this number. proto/ has no definition of Google's error details. */
function fields(message: Uint8Array, wanted: number): Uint8Array[] {
  const reader = new BinaryReader(message);
  const found = [];
  while (reader.pos < reader.len) {
    const [number, type] = reader.tag();
    if (number === wanted && type === WireType.LengthDelimited) found.push(reader.bytes());
    else reader.skip(type, number);
  }
  return found;
}

function text(message: Uint8Array, number: number): string {
  return Buffer.from(fields(message, number)[0] ?? []).toString();
}
