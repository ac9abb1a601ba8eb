import { expect, test } from 'vitest';
import { realClock } from '../../base/node/system.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { Predecessors } from './predecessors.ts';

const grantsOf = (name: number, token: number) => [
  { resource: String(name), lockName: String(name), token } as LockGrant,
];

test('hung work is remembered only for the latest names', async () => {
  const warnings: string[] = [];
  const predecessors = new Predecessors(realClock, (_, message) => warnings.push(message));
  for (let name = 0; name <= 10_000; name++)
    void predecessors.track(grantsOf(name, 1), new Promise(() => {}));
  for (const name of [0, 1])
    await predecessors.waitFor(grantsOf(name, 2), 0, new AbortController().signal);
  expect(warnings).toEqual([expect.stringMatching(/^"1": replaced work/)]);
});
