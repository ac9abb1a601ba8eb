/** Shorthands for tests that use a `Kv` directly. */
import type { EtcdOptions } from 'holdfast';
import { utf8 } from 'holdfast/internal';
import { read } from '../../src/backend/data/store.ts';
import { parseEtcdUrl } from '../../src/client/config.ts';
import { EtcdKv } from '../../src/client/kv.ts';
import type { Kv } from '../../src/kv/contract.ts';
import type { KeyValue, RangeRequest, Revision } from '../../src/kv/transaction.ts';

export async function openKv(url: string, options?: EtcdOptions): Promise<Kv> {
  return await EtcdKv.open(parseEtcdUrl(url, options));
}

/** Reads a range, or a single key if you pass a string. */
export async function readKeys(kv: Kv, range: RangeRequest | string): Promise<readonly KeyValue[]> {
  const request = typeof range === 'string' ? { key: utf8(range) } : range;
  return (await read((txn) => kv.txn(txn), request)).kvs;
}

export async function readRevision(kv: Kv): Promise<Revision> {
  return (await kv.txn({})).header.revision;
}

/** Writes a key and returns the revision of the write. */
export async function putKey(kv: Kv, key: string, value = ''): Promise<Revision> {
  const { header } = await kv.txn({
    success: [{ type: 'put', key: utf8(key), value: utf8(value) }],
  });
  return header.revision;
}
