/** Grants that pass on (`detach`, `resume`) keep their token. Guards must tell their holders apart. */
import { setTimeout as pause } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { seededRandom } from '../../base/random.ts';
import { Client } from '../../client/client.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import { HttpGuard } from '../http/guard.ts';
import type { Access } from './mark.ts';
import { MemoryMarks } from './mark-store.ts';

const ACCESSES: readonly Access[] = ['read', 'fence', 'reusable', 'single-use'];

test('an earlier holder never writes after a later one has read, been admitted or written', async () => {
  const random = seededRandom(1);
  for (let run = 0; run < 4_000; run++) {
    const marks = new MemoryMarks();
    let newest = { token: 0, from: 0 };
    const log: string[] = [];
    for (let i = 0; i < 5; i++) {
      const [token, from] = [random.pick([1, 2]), random.pick([0, 2, 3])];
      const access = random.pick(ACCESSES);
      const resource = random.pick(['a', 'b']);
      const grant = {
        resource,
        token,
        generation: from,
        lock: 'lock L',
        lockMark: 'L',
        holder: undefined,
      };
      const { admitted } = await marks.raise(grant, access, 0);
      log.push(`${resource} token ${token} holder ${from} ${access} ${admitted}`);
      const isEarlier = token < newest.token || (token === newest.token && from < newest.from);
      if (isEarlier)
        expect(admitted && access !== 'read' && access !== 'fence', log.join('\n')).toBe(false);
      else if (token > newest.token || from > newest.from) {
        expect(admitted, log.join('\n')).toBe(true);
        newest = { token, from };
      }
    }
  }
});

test('the HTTP guard waits for the earlier holder, also on other resources of the lock', async () => {
  await using engine = openMemoryEngine();
  await using client = new Client(engine, {});
  const guard = new HttpGuard(new MemoryMarks(), { lock: 'orders' });
  const requestOf = (grant: unknown) => ({ headers: { 'holdfast-token': String(grant) } });
  const first = await client.lock('orders').acquire();
  const effects: string[] = [];
  let finish = (): void => {};
  const started = new Promise<void>((resolve) => {
    const work = async (): Promise<void> => {
      resolve();
      await new Promise<void>((end) => {
        finish = end;
      });
      effects.push('first');
    };
    void guard.enter(requestOf(first) as never, work, { resource: 'a' }).catch(() => {});
  });
  await started;
  const second = await client.resume(await first.detach());
  const acting = guard.enter(requestOf(second) as never, async () => void effects.push('second'), {
    resource: 'b',
  });
  // Without generations, the second one would act now.
  await pause(50);
  expect(effects).toEqual([]);
  finish();
  await acting;
  expect(effects).toEqual(['first', 'second']);
  await second.release();
});
