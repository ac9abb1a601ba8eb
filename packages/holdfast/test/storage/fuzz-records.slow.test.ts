/** A short version of `npm run prove -- fuzz-records`. It should pass with any seed. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { runChecked } from '#support/fuzz-checks.ts';
import { FAULTY_READERS, plantInReader } from './fuzz-journal.ts';
import { fuzzRecords, journalReader, type RecordsTarget, recordsTargets } from './fuzz-records.ts';

let scratch: string;
let targets: readonly RecordsTarget[];

beforeAll(async () => {
  scratch = mkdtempSync(join(tmpdir(), 'holdfast-fuzz-'));
  targets = await recordsTargets(scratch);
});

afterAll(() => rmSync(scratch, { recursive: true, force: true }));

describe.each(['journal', 'checkpoint', 'changes', 'backup'])('%s', (name) => {
  test('corrupt input is either read correctly or rejected', async () => {
    const target = targets.find((one) => one.name === name)!;
    const { result, leaksMemory } = await runChecked(
      name,
      () => fuzzRecords(target, 1, { inputs: 50 }),
      () => fuzzRecords(target, 20_261, { inputs: 300 }),
    );
    expect(result).toMatchObject({ finding: undefined, inputs: 300 });
    expect(leaksMemory).toBe(false);
    const careless = await fuzzRecords(target, 20_261, { inputs: 300 }, target.careless);
    expect(careless.finding).toBeDefined();
  });

  test('control: a reader without checks still reads intact input correctly', async () => {
    const target = targets.find((one) => one.name === name)!;
    expect(await target.careless(target.intact)).toBe(await target.read(target.intact));
  });
});

test("a journal whose batches have shifted into an earlier batch's padding isn't mistaken for a torn write", async () => {
  const target = targets.find((one) => one.name === 'journal')!;
  expect((await fuzzRecords(target, 1_263_140_409, { inputs: 1 })).finding).toBeUndefined();
});

describe('control: the fuzzer catches a journal reader with one bug', () => {
  test.each(Object.keys(FAULTY_READERS))('it %s', async (name) => {
    const recovery = await plantInReader(scratch, name);
    const target = targets.find((one) => one.name === 'journal')!;
    const read = journalReader(join(scratch, 'journal'), recovery);
    expect((await fuzzRecords(target, 20_261, { inputs: 1_000 }, read)).finding).toBeDefined();
  });
});
