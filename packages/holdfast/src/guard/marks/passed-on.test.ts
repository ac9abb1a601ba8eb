/** Grants that pass on (`detach`, `resume`) keep their token. Guards must tell their holders apart. */
import { expect, test } from 'vitest';
import { seededRandom } from '../../base/random.ts';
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
