import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { nextTerm } from '../../storage/file/owner.ts';
import { MultiProcessEngine } from './multi-process-engine.ts';

const put = { success: [{ type: 'put', key: utf8('x'), value: utf8('1') }] } as const;

test('a process whose directory was deleted creates no new store, and uses none that another one made', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-deleted-'));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  const path = join(root, 'locks');
  const engine = await MultiProcessEngine.open(path);
  onTestFinished(() => engine.close());
  await engine.txn(put);
  rmSync(path, { recursive: true });
  const writing = () => engine.txn(put).catch((error) => error.code);
  await expect.poll(writing, { timeout: 20_000 }).toBe('not-found');
  await (await MultiProcessEngine.open(path)).close();
  const idleTerm = nextTerm(path);
  await sleep(systemClock, 600);
  expect(nextTerm(path), 'an idle process takes no store over').toBe(idleTerm);
  const other = await MultiProcessEngine.open(path);
  onTestFinished(() => other.close());
  await other.txn(put);
  await expect(engine.txn(put)).rejects.toThrow('another store');
  await other.close();
  const term = nextTerm(path);
  await expect(engine.txn(put)).rejects.toThrow('another store');
  expect(nextTerm(path)).toBe(term);
});
