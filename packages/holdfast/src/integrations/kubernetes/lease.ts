/** The content of a Lease. Its `spec` means the same as in client-go's leader election; the rest is in an annotation. */
import { createHash } from 'node:crypto';
import type { LockRequest } from '../../backend/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';

export interface Lease {
  readonly metadata: {
    readonly name: string;
    readonly uid?: string;
    readonly resourceVersion?: string;
    readonly labels?: Readonly<Record<string, string | undefined>>;
    readonly annotations?: Readonly<Record<string, string | undefined>>;
    readonly managedFields?: readonly { readonly time?: string }[];
  };
  readonly spec: {
    readonly holderIdentity?: string;
    readonly leaseDurationSeconds?: number;
    readonly acquireTime?: string;
    readonly renewTime?: string;
    readonly leaseTransitions?: number;
  };
}

/** What a holder writes. It learns its token from the first write, so only later ones contain it. */
export interface Holder {
  readonly identity: string;
  readonly holder: string;
  readonly ttlMs: number;
  /** Only in elections. */
  readonly value?: string | undefined;
  readonly token?: Token | undefined;
}

const HOLDER_ANNOTATION = 'holdfast/holder';
const TEMPORARY_LABEL = 'holdfast/temporary';
const VALID_NAME = /^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$/;
/** Covers the rounding of times to seconds, and the difference between the clocks of API servers. */
const CLOCK_MARGIN_MS = 5_000;

/** A valid name stays as it is, so that other programs can share its Lease. */
export function toObjectName(name: string, lengthMax = 253): string {
  if (name.length <= lengthMax && VALID_NAME.test(name)) return name;
  const start = name.toLowerCase().slice(0, 30);
  const hash = createHash('sha256').update(name).digest('hex').slice(0, 32);
  return [...(start.match(/[a-z0-9]+/g) ?? []), hash].join('-');
}

export function newLease(name: string): Lease {
  return { metadata: { name, labels: { [TEMPORARY_LABEL]: 'true' } }, spec: {} };
}

/** A lock has created it, and its release deletes it. */
export function isTemporary({ metadata }: Lease): boolean {
  return metadata.labels?.[TEMPORARY_LABEL] !== undefined;
}

/** Acquires or renews. It keeps the `uid`, without which a PUT would create a deleted Lease again. */
export function withHolder({ metadata, spec }: Lease, holder: Holder, wallMs: number): Lease {
  // Waiters only see a renewal that changes the Lease.
  const renewTime = formatTime(formatTime(wallMs) === spec.renewTime ? wallMs + 1 : wallMs);
  const term = { acquireTime: renewTime, leaseTransitions: (spec.leaseTransitions ?? -1) + 1 };
  const isElection = holder.value !== undefined;
  return {
    metadata: {
      ...metadata,
      labels: { ...metadata.labels, ...(isElection && { [TEMPORARY_LABEL]: undefined }) },
      annotations: { ...metadata.annotations, [HOLDER_ANNOTATION]: JSON.stringify(holder) },
    },
    spec: {
      ...spec,
      ...(spec.holderIdentity !== holder.identity && term),
      holderIdentity: holder.identity,
      // client-go compares times in whole seconds, so it may miss the renewals of the last second.
      leaseDurationSeconds: Math.ceil(holder.ttlMs / 1_000) + 1,
      renewTime,
    },
  };
}

export function withoutHolder({ metadata, spec }: Lease): Lease {
  const annotations = { ...metadata.annotations, [HOLDER_ANNOTATION]: undefined };
  return { metadata: { ...metadata, annotations }, spec: { ...spec, holderIdentity: '' } };
}

/**
 * How long the holder may still work without another renewal. `renewTime` is from the holder's clock and proves nothing,
 * but the times of `managedFields` are from the same clock as `serverMs`.
 */
export function remainingMs({ metadata, spec }: Lease, serverMs: number): number {
  if (!spec.holderIdentity) return 0;
  const writes = (metadata.managedFields ?? []).map(({ time }) => Date.parse(time ?? ''));
  const ageMs = serverMs - Math.max(...writes) - CLOCK_MARGIN_MS;
  const durationMs = (spec.leaseDurationSeconds ?? 0) * 1_000;
  return Number.isFinite(ageMs) && ageMs > 0 ? durationMs - ageMs : durationMs;
}

/** Errors: `unsupported`. */
export function toToken({ metadata: { resourceVersion } }: Lease, tokenOffset: number): Token {
  const token = Number(resourceVersion) + tokenOffset;
  if (Number.isSafeInteger(token)) return token;
  const text = `the resourceVersion ${resourceVersion} plus the tokenOffset ${tokenOffset} is no integer below 2^53, so it cannot be a token: keep the locks in PostgreSQL or Redis`;
  throw new HoldfastError('unsupported', text);
}

export function toLockRequest(lease: Lease, tokenOffset: number): LockRequest {
  const { holderIdentity: session = '', acquireTime = '' } = lease.spec;
  const { holder = session, value, token = toToken(lease, tokenOffset) } = parseHolder(lease);
  const heldSinceMs = Date.parse(acquireTime) || undefined;
  return { holder, value, token, session, heldSinceMs, generation: 0, mode: 'exclusive' };
}

/** client-go keeps the annotation of the previous holder. */
function parseHolder({ metadata, spec }: Lease): Partial<Holder> {
  try {
    const holder = JSON.parse(metadata.annotations?.[HOLDER_ANNOTATION] ?? '{}') as Holder;
    return holder.identity === spec.holderIdentity ? holder : {};
  } catch {
    return {};
  }
}

/** The API server requires exactly six decimals. */
function formatTime(wallMs: number): string {
  return new Date(wallMs).toISOString().replace('Z', '000Z');
}
