/**
 * Reads and builds Lease objects. The `spec` is compatible with client-go's leader election, and
 * our own data goes in an annotation.
 */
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

/**
 * What a holder writes to the annotation. The token comes from the first write's response, so only
 * later writes include it.
 */
export interface Holder {
  readonly identity: string;
  readonly holder: string;
  readonly ttlMs: number;
  /** Only set for elections. */
  readonly value?: string | undefined;
  readonly token?: Token | undefined;
}

const HOLDER_ANNOTATION = 'holdfast/holder';
const TEMPORARY_LABEL = 'holdfast/temporary';
const VALID_NAME = /^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$/;
/** Allows for timestamps being rounded to seconds, and for clock skew between API servers. */
const CLOCK_MARGIN_MS = 5_000;

/**
 * Converts a lock name to a Kubernetes object name. Valid names are left unchanged, so that other
 * programs can share the Lease.
 */
export function toObjectName(name: string, lengthMax = 253): string {
  if (name.length <= lengthMax && VALID_NAME.test(name)) return name;
  const start = name.toLowerCase().slice(0, 30);
  const hash = createHash('sha256').update(name).digest('hex').slice(0, 32);
  return [...(start.match(/[a-z0-9]+/g) ?? []), hash].join('-');
}

export function newLease(name: string): Lease {
  return { metadata: { name, labels: { [TEMPORARY_LABEL]: 'true' } }, spec: {} };
}

/** Whether the Lease was created for a lock, and should be deleted on release. */
export function isTemporary({ metadata }: Lease): boolean {
  return metadata.labels?.[TEMPORARY_LABEL] !== undefined;
}

/**
 * Builds the update that acquires or renews a Lease. It keeps the `uid`, because a PUT without one
 * would recreate a deleted Lease.
 */
export function withHolder({ metadata, spec }: Lease, holder: Holder, wallMs: number): Lease {
  // Make sure that `renewTime` changes, or waiters wouldn't notice the renewal.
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
      // Add a second, because client-go compares times in whole seconds and may miss the most
      // recent renewals.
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
 * Returns how long the holder may keep running without another renewal. We can't trust `renewTime`,
 * which comes from the holder's clock, so we use the `managedFields` timestamps, which come from
 * the same clock as `serverMs`.
 */
export function remainingMs({ metadata, spec }: Lease, serverMs: number): number {
  if (!spec.holderIdentity) return 0;
  const writes = (metadata.managedFields ?? []).map(({ time }) => Date.parse(time ?? ''));
  const ageMs = serverMs - Math.max(...writes) - CLOCK_MARGIN_MS;
  const durationMs = (spec.leaseDurationSeconds ?? 0) * 1_000;
  return Number.isFinite(ageMs) && ageMs > 0 ? durationMs - ageMs : durationMs;
}

/**
 * Derives a fencing token from the resource version. Throws `unsupported` if the result isn't a
 * safe integer.
 */
export function toToken({ metadata: { resourceVersion } }: Lease, tokenOffset: number): Token {
  const token = Number(resourceVersion) + tokenOffset;
  if (Number.isSafeInteger(token)) return token;
  const text = `Can't create a fencing token, because resourceVersion ${resourceVersion} plus tokenOffset ${tokenOffset} isn't an integer below 2^53. Keep your locks in PostgreSQL or Redis instead.`;
  throw new HoldfastError('unsupported', text);
}

export function toLockRequest(lease: Lease, tokenOffset: number): LockRequest {
  const { holderIdentity: session = '', acquireTime = '' } = lease.spec;
  const { holder = session, value, token = toToken(lease, tokenOffset) } = parseHolder(lease);
  const heldSinceMs = Date.parse(acquireTime) || undefined;
  return { holder, value, token, session, heldSinceMs, generation: 0, mode: 'exclusive' };
}

/**
 * Ignores an annotation from a previous holder, which client-go leaves in place when it takes over.
 */
function parseHolder({ metadata, spec }: Lease): Partial<Holder> {
  try {
    const holder = JSON.parse(metadata.annotations?.[HOLDER_ANNOTATION] ?? '{}') as Holder;
    return holder.identity === spec.holderIdentity ? holder : {};
  } catch {
    return {};
  }
}

/** The API server requires exactly six decimal places. */
function formatTime(wallMs: number): string {
  return new Date(wallMs).toISOString().replace('Z', '000Z');
}
