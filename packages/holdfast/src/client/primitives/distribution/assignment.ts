/**
 * Decides which replica runs which name. Each replica computes this for itself from the same lists, so the rule is a
 * protocol: replicas with different rules would leave names without a worker.
 */
import { createHash } from 'node:crypto';
import type { Token } from '../../../model/token.ts';

/** Stands for a name in a published list, so that the size of the list does not depend on the length of its names. */
export type NameId = string;

export function toNameId(name: string): NameId {
  return createHash('sha256').update(name).digest('hex').slice(0, 24);
}

type Lists = ReadonlyMap<Token, readonly NameId[]>;

/**
 * Returns the replica of each name, given the list of each replica. This is rendezvous hashing with bounded loads: the
 * pairs of name and replica have a fixed order, so few names move, and a replica at the limit takes no more, so the shares
 * are even. The limit begins at the mean share, and rises while names are left.
 */
export function assign(lists: Lists): Map<NameId, Token> {
  const assigned = new Map<NameId, Token>();
  const loads = new Map<Token, number>();
  let pairs = rankPairs(lists);
  let limit = 0;
  while (pairs.length > 0) {
    const names = new Set(pairs.map(({ id }) => id));
    const replicas = new Set(pairs.map(({ token }) => token));
    limit += Math.max(1, Math.floor(names.size / replicas.size));
    for (const { id, token } of pairs) {
      const load = loads.get(token) ?? 0;
      if (load === limit || assigned.has(id)) continue;
      assigned.set(id, token);
      loads.set(token, load + 1);
    }
    pairs = pairs.filter(({ id }) => !assigned.has(id));
  }
  return assigned;
}

/** Names on few lists come first, because only the others can even out the shares. */
function rankPairs(lists: Lists): { id: NameId; token: Token }[] {
  const counts = new Map<NameId, number>();
  for (const id of [...lists.values()].flat()) counts.set(id, (counts.get(id) ?? 0) + 1);
  const pairs = [...lists].flatMap(([token, list]) => {
    const seed = toNameId(String(token));
    return list.map((id) => ({ id, token, count: counts.get(id)!, score: mix(id, seed) }));
  });
  return pairs.sort((a, b) => a.count - b.count || a.score - b.score || a.token - b.token);
}

/** Mixes two hashes into 32 bits. SHA-256 for each pair would block the event loop. */
function mix(a: string, b: string): number {
  const bits = Number.parseInt(a.slice(0, 8), 16) ^ Number.parseInt(b.slice(0, 8), 16);
  const mixed = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
}
