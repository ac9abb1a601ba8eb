/**
 * Stores a trie in a backend, with one record per leaf. Both sequencers and witnesses use this
 * format.
 */

import type { StoredRecord } from 'holdfast';
import { type Change, type Page, type PrefixQuery, readPages } from 'holdfast/backend';
import { hashJson, type Trie, type Update, update } from './trie.ts';

/** Enough changes for the largest commit, while staying within a backend's limit for one write. */
const CHANGES_PER_WRITE = 64;

export async function readLeaves(
  read: (query: PrefixQuery) => Promise<Page<StoredRecord>>,
  prefix: string,
): Promise<Trie> {
  let trie: Trie = null;
  for await (const page of readPages(read, `${prefix}leaf/`)) {
    const leaves = page.map(({ value }) => JSON.parse(value));
    trie = update(trie, leaves);
  }
  return trie;
}

export function leafChange(prefix: string, [key, value]: Update): Change {
  return { key: `${prefix}leaf/${hashJson(key)}`, value: value && JSON.stringify([key, value]) };
}

export function* splitWrites(changes: readonly Change[]): Generator<readonly Change[]> {
  for (let at = 0; at < changes.length; at += CHANGES_PER_WRITE)
    yield changes.slice(at, at + CHANGES_PER_WRITE);
}
