/** Tests the audit log on a store that is unavailable or holds damaged records. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { EmbeddedEngine } from '../../engine/embedded.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Authorizer } from '../access/authorizer.ts';
import { AUDIT_KEY, AuditLog } from './log.ts';
import { AuditRecorder } from './recorder.ts';

const SECOND_ENTRY = utf8('\0audit/0000000000000002');

let clock: ManualClock;
let engine: EmbeddedEngine;
let log: AuditLog;
let failures: string[];

beforeEach(async () => {
  clock = new ManualClock({ wallMs: 1_800_000_000_000 });
  engine = await openMemoryEngine({ clock });
  failures = [];
  log = new AuditLog({ engine, clock, server: 's', onFailure: (what) => failures.push(what) });
});

afterEach(() => engine.close());

async function noteActs(count: number): Promise<void> {
  for (let at = 1; at <= count; at++) await log.note({ act: `act-${at}` });
}

test('256 entries wait while the store is unavailable, and one more entry counts the lost acts', async () => {
  const { range } = engine;
  const error = new HoldfastError('unavailable', 'no leader');
  engine.range = () => Promise.reject(error);
  await noteActs(257);
  await log.note({ act: 'repeated', times: 5 });
  expect(failures.at(-1)).toBe('256 entries wait for the audit log');
  engine.range = range;
  await (await log.begin({ act: 'later' }))({ outcome: 'done' });
  const entries = await log.entries(1, 500);
  const kept = Array.from({ length: 256 }, (_, at) => `act-${at + 1}`);
  expect(entries.map(({ act }) => act)).toEqual([...kept, 'audit.lost', 'later', 'later']);
  expect(entries[256]!.times).toBe(6);
});

test('pruning removes at least one entry, and at most all', async () => {
  await expect(log.prune(2, {})).rejects.toThrow('it has no entries');
  await noteActs(3);
  for (const before of [1, 5]) {
    await expect(log.prune(before, {})).rejects.toThrow('it has entries 1 to 3');
  }
  expect(await log.prune(2, {})).toBe(1);
  expect(await log.prune(5, {})).toBe(3);
  expect((await log.entries(1, 10)).map(({ seq }) => seq)).toEqual([5]);
});

test('pruning does not hide a missing entry', async () => {
  await noteActs(3);
  await engine.txn({ success: [{ type: 'delete', key: SECOND_ENTRY }] });
  await expect(log.prune(3, {})).rejects.toMatchObject({ code: 'corrupt' });
  expect((await log.entries(1, 10)).map(({ seq }) => seq)).toEqual([1, 3]);
});

test('a damaged entry is reported, not skipped', async () => {
  await noteActs(3);
  await engine.txn({ success: [{ type: 'put', key: SECOND_ENTRY, value: utf8('{') }] });
  await expect(log.entries(1, 10)).rejects.toMatchObject({ code: 'corrupt' });
});

test.each([
  ['no JSON', '{'],
  ['a short hash', JSON.stringify({ seq: 1, era: 0, first: 1, hash: '0'.repeat(63) })],
  ['no number', JSON.stringify({ era: 0, first: 1, hash: '0'.repeat(64) })],
])('a head with %s stops audited acts, but not a server without the log', async (_name, head) => {
  await engine.txn({ success: [{ type: 'put', key: AUDIT_KEY, value: utf8(head) }] });
  await expect(log.begin({ act: 'compact' }, true)).rejects.toMatchObject({ code: 'corrupt' });
  await log.recordDisabled();
  expect(failures).toEqual(['cannot record that the audit log is turned off']);
  expect((await engine.range({ key: AUDIT_KEY })).kvs[0]!.value).toEqual(utf8(head));
});

test('repeated refusals are recorded after a minute, without a further request', async () => {
  const recorder = new AuditRecorder({ log, clock, authorizer: {} as Authorizer });
  const call = { address: '192.0.2.1' };
  for (let at = 0; at < 4; at++) recorder.loginRefused(call, 'ann', 'wrong password');
  clock.advance(59_999);
  await log.note({ act: 'before' });
  clock.advance(1);
  await log.note({ act: 'after' });
  const entries = (await log.entries(1, 10)).map(({ act, times }) => `${act} ${times}`);
  expect(entries).toEqual(['login 1', 'before 1', 'login 3', 'after 1']);
});
