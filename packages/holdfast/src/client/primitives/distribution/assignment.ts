/**
 * Decides which replica runs each name. Every replica computes this independently from the same
 * lists, so the algorithm is part of the protocol. If replicas used different algorithms, some
 * names would have no worker.
 */
import { createHash } from 'node:crypto';
import type { Token } from '../../../model/token.ts';

/**
 * A name's hash. Published lists use hashes, so that their size doesn't depend on how long the
 * names are.
 */
export type NameId = string;

export function toNameId(name: string): NameId {
  return createHash('sha256').update(name).digest('hex').slice(0, 24);
}

type Lists = ReadonlyMap<Token, readonly NameId[]>;

/**
 * Assigns each name to one of the replicas that listed it, using rendezvous hashing with bounded
 * loads. Name and replica pairs have a fixed order, so few names move. A replica that reaches the
 * load limit doesn't take more, which keeps the load even. The limit starts at the average load and
 * increases until every name is assigned.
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

/**
 * Names that few replicas list go first, because only the more widely listed names can even out the
 * load.
 */
function rankPairs(lists: Lists): { id: NameId; token: Token }[] {
  const counts = new Map<NameId, number>();
  for (const id of [...lists.values()].flat()) counts.set(id, (counts.get(id) ?? 0) + 1);
  const pairs = [...lists].flatMap(([token, list]) => {
    const seed = toNameId(String(token));
    return list.map((id) => ({ id, token, count: counts.get(id)!, score: mix(id, seed) }));
  });
  return pairs.sort((a, b) => a.count - b.count || a.score - b.score || a.token - b.token);
}

/** Mixes two hashes into 32 bits. Running SHA-256 on every pair would block the event loop. */
function mix(a: string, b: string): number {
  const bits = Number.parseInt(a.slice(0, 8), 16) ^ Number.parseInt(b.slice(0, 8), 16);
  const mixed = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
}
