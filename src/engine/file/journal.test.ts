import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { owning } from '../../../test/support/owning.ts';
import { Journal } from './journal.ts';

test('a journal that reuses its segment never looks deleted', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-journal-'));
  const start = { term: 0, sequence: 0, sum: 0 };
  const options = {
    path: directory,
    directory,
    ownership: owning(1),
    salt: 7,
    segmentBytes: 2 ** 16,
    areFormerOwnersGone: async () => false,
  };
  const journal = await Journal.open(options, start);
  try {
    let isOver = false;
    const restarting = journal.restart().finally(() => {
      isOver = true;
    });
    while (!isOver) {
      expect(journal.isDeleted).toBe(false);
      await endOfTurn();
    }
    await restarting;
    expect(journal.isDeleted).toBe(false);
  } finally {
    await journal.close();
    rmSync(directory, { recursive: true });
  }
});
