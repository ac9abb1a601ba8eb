/** The refusals that guards have reported, polled because their keys may lie outside of the selected prefix. */
import { signal } from '@preact/signals';
import { HoldfastError } from '../src/model/errors.ts';
import { read } from './api.ts';
import { type Ghost, parseGhost } from './ghosts.ts';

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
export async function pollRefusals(below: string): Promise<void> {
  if (polling) return;
  polling = true;
  const namespaces = new Set(['', below]);
  const found = await Promise.all([...namespaces].map((namespace) => readNamespace(namespace)));
  refusals.value = {
    ghosts: found.flatMap(({ ghosts }) => ghosts),
    error: found.find(({ error }) => error)?.error,
  };
  polling = false;
}

async function readNamespace(namespace: string): Promise<Refusals> {
  const known = forbidden.get(namespace);
  if (known) return known;
  try {
    const records = await read('refusals', { prefix: namespace });
    return { ghosts: records.flatMap((record) => parseGhost(record) ?? []), error: undefined };
  } catch (error) {
    const refused = { ghosts: [], error: HoldfastError.from(error) };
    if (refused.error.code === 'permission-denied') forbidden.set(namespace, refused);
    return refused;
  }
}
