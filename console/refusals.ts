/** The refusals that guards have reported, polled because their keys may lie outside of the selected prefix. */
import { signal } from '@preact/signals';
import { utf8 } from '../src/base/bytes.ts';
import { prefixRange } from '../src/kv/model/range.ts';
import { HoldfastError } from '../src/model/errors.ts';
import { rangeToWire } from '../src/wire/messages/convert.ts';
import { KVService } from '../src/wire/messages/methods.ts';
import type { Gateway } from './gateway.ts';
import { type Ghost, parseGhost } from './ghosts.ts';

const SHOWN_MAX = 1_000;

export interface Refusals {
  readonly ghosts: readonly Ghost[];
  /** Why they could not be read. */
  readonly error: HoldfastError | undefined;
}

const NOTHING: Refusals = { ghosts: [], error: undefined };
export const refusals = signal(NOTHING);

let polling = false;
/** Namespaces that this user may not read. They are not asked for again. */
const forbidden = new Map<string, Refusals>();

/** Called when another user signs in, because that user may read other namespaces. */
export function resetRefusals(): void {
  refusals.value = NOTHING;
  forbidden.clear();
}

/** Called once a second. `below` may be the namespace of an application, which has refusals of its own. */
export async function pollRefusals(gateway: Gateway, below: string): Promise<void> {
  if (polling) return;
  polling = true;
  const namespaces = new Set(['', below]);
  const found = await Promise.all([...namespaces].map((namespace) => read(gateway, namespace)));
  refusals.value = {
    ghosts: found.flatMap(({ ghosts }) => ghosts),
    error: found.find(({ error }) => error)?.error,
  };
  polling = false;
}

async function read(gateway: Gateway, namespace: string): Promise<Refusals> {
  const known = forbidden.get(namespace);
  if (known) return known;
  const range = prefixRange(utf8(`${namespace}.holdfast/refused/`));
  const newest = { sortTarget: 'mod', sortOrder: 'descend', limit: SHOWN_MAX } as const;
  try {
    const { kvs } = await gateway.call(KVService.Range, rangeToWire({ ...range, ...newest }));
    return { ghosts: kvs.flatMap((kv) => parseGhost(kv) ?? []), error: undefined };
  } catch (error) {
    const refused = { ghosts: [], error: HoldfastError.from(error) };
    if (refused.error.code === 'permission-denied') forbidden.set(namespace, refused);
    return refused;
  }
}
