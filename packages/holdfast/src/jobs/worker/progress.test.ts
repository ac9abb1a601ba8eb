/** Tests long runs of checkpoints, which would be slow against a database. */
import { expect, it } from 'vitest';
import { toCheckpointed } from './progress.ts';

const NEW_JOB = {
  checkpoint: null,
  recent_checkpoints: null,
  stalls_at: 0,
  failures: 0,
  crashes: 0,
};

type Row = Parameters<typeof toCheckpointed>[0] & Parameters<typeof toCheckpointed>[2];

/** Returns the row after an attempt that saves the pages from 1 to `lastPage`, and then throws. */
function failAfter(start: Row, lastPage: number): Row {
  let row = start;
  for (let page = 1; page <= lastPage; page++)
    row = { ...row, ...toCheckpointed(row, String(page), start) };
  return { ...row, failures: row.failures + 1 };
}

it.for([1, 128, 129, 1_000])(
  'counts each failure that follows the same %i checkpoints',
  (pages) => {
    let row: Row = NEW_JOB;
    for (let attempt = 1; attempt <= 4; attempt++) {
      row = failAfter(row, pages);
      expect(row.failures).toBe(attempt);
    }
  },
);

it.for([1, 128, 1_000])('resets the failure count after progress past checkpoint %i', (pages) => {
  const stuck = failAfter(failAfter(NEW_JOB, pages), pages);
  expect(failAfter(stuck, pages + 1).failures).toBe(1);
});

it("keeps a job's row from growing with the number of checkpoints", () => {
  const sizeAfter = (pages: number) => failAfter(NEW_JOB, pages).recent_checkpoints!.length;
  expect(sizeAfter(1_000)).toBe(sizeAfter(128));
  expect(sizeAfter(128)).toBeLessThan(1_000);
});
