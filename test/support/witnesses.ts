/**
 * An in-memory group of witnesses in this process. They use function calls instead of the network,
 * so tests can intercept them.
 */

import { WitnessGroup } from '../../packages/byzantine/src/group.ts';
import {
  LOG_KEY,
  type SignerKey,
  signerKey,
  type VerifierKey,
} from '../../packages/byzantine/src/note.ts';
import { parsePolicy } from '../../packages/byzantine/src/policy.ts';
import { handleRequest } from '../../packages/byzantine/src/requests.ts';
import { dealShares } from '../../packages/byzantine/src/threshold/threshold.ts';
import { createWitness, Witness } from '../../packages/byzantine/src/witness.ts';
import type { Backend } from '../../packages/holdfast/src/backend/contract.ts';
import { openMemoryBackend } from '../../packages/holdfast/src/backend/memory.ts';
import type { Clock } from '../../packages/holdfast/src/base/clock.ts';
import { generateEd25519 } from '../../packages/holdfast/src/base/node/ed25519.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';

export interface Sent {
  /** The name of the receiving witness, from `a` to `d`. */
  readonly to: string;
  readonly path: string;
  readonly body: string;
}

export interface LocalGroup extends AsyncDisposable {
  readonly policy: string;
  readonly backends: readonly Backend[];
  readonly members: Witness[];
  /** The keys of two holders, who are both allowed to hold any lock. */
  readonly keys: Readonly<Record<'alice' | 'bob', SignerKey>>;
  /** Returns the `witnesses` option for a holder or a guard. */
  open(holder?: 'alice' | 'bob', policy?: string): WitnessGroup;
  /** Restarts the witnesses with their existing data. */
  restart(policy?: string): Promise<void>;
  deliver(message: Sent): Promise<Response>;
  /**
   * Handles every request to a witness. It defaults to `deliver`, and a test can replace it to
   * intercept them.
   */
  network: (message: Sent) => Promise<Response>;
}

interface Options {
  readonly clock?: Clock;
  readonly isThreshold?: boolean;
  readonly locksMax?: number;
  /** Returns extra lines to add to the policy. */
  readonly lines?: (witnesses: readonly VerifierKey[]) => readonly string[];
}

const NAMES = ['a', 'b', 'c', 'd'];

export async function startLocalGroup({
  clock = systemClock,
  isThreshold,
  locksMax,
  lines,
}: Options = {}): Promise<LocalGroup> {
  const backends = NAMES.map(() => openMemoryBackend());
  const own = await Promise.all(
    NAMES.map((name, i) => createWitness(backends[i]!, { name, isFounder: true })),
  );
  const newKey = (name: string) => signerKey(name, LOG_KEY, generateEd25519());
  const keys = { alice: newKey('alice'), bob: newKey('bob') };
  const dealt = isThreshold ? await dealShares(own, 3) : undefined;
  const policy = [
    ...own.map(({ name, text }) => `witness ${name} ${text} http://${name}`),
    ...['group all 3 a b c d', 'quorum all'],
    ...Object.values(keys).map(({ text }) => `holder ${text} *`),
    ...(lines?.(own) ?? []),
    ...(dealt ? [`threshold ${dealt.key}`] : []),
  ].join('\n');
  const options = { policy: parsePolicy(policy), clock, locksMax };
  const members = await Promise.all(
    backends.map((backend, i) => Witness.open(backend, { ...options, share: dealt?.files[i] })),
  );
  const deliver = async ({ to, path, body }: Sent): Promise<Response> => {
    const { status, text } = await handleRequest(members[NAMES.indexOf(to)]!, {
      method: 'POST',
      path,
      body,
    });
    return new Response(text, { status });
  };
  const fetch: typeof globalThis.fetch = (url, request) => {
    const { hostname: to, pathname: path } = new URL(`${url}`);
    return group.network({ to, path, body: `${request?.body}` });
  };
  const group: LocalGroup = {
    policy,
    backends,
    members,
    keys,
    deliver,
    network: deliver,
    open: (holder, text = policy) =>
      new WitnessGroup(parsePolicy(text), { clock, fetch, holder: holder && keys[holder] }),
    async restart(text = policy) {
      for (const [i, backend] of backends.entries()) {
        await members[i]![Symbol.asyncDispose]();
        members[i] = await Witness.open(backend, {
          ...options,
          policy: parsePolicy(text),
          share: dealt?.files[i],
        });
      }
    },
    async [Symbol.asyncDispose]() {
      for (const part of [...members, ...backends]) await part[Symbol.asyncDispose]();
    },
  };
  return group;
}
