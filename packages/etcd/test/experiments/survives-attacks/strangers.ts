/**
 * Clients without a login, and another user, misuse the protocols of a server. Under each attack no request of an honest
 * user may fail, its lease may not end, and the server's memory must stay within its bound.
 *
 * Control: the same server without a memory budget.
 */
import { join } from 'node:path';
import type { Experiment } from '../../../../../scripts/experiment.ts';
import { attack, CLIENT_MEMORY_BYTES } from './attacks/measure.ts';

export const experiment: Experiment = {
  about: 'attackers neither make an honest client fail nor exhaust the memory of the server',
  needs: { prlimit: 'util-linux' },
  async run(context) {
    const server = (name: string, clientMemoryBytesMax: number) => ({
      store: join(context.scratch, name),
      clientMemoryBytesMax,
    });
    const limited = await attack(context, {
      attacker: 'stranger',
      server: server('limited', CLIENT_MEMORY_BYTES),
    });
    context.log('\ncontrol, without a memory budget:');
    const control = await attack(context, {
      attacker: 'stranger',
      server: server('unlimited', Number.MAX_SAFE_INTEGER),
      control: 'unfinished requests',
    });
    const broke = control.isMemoryExceeded;
    return {
      ok: limited.hasHeld && broke,
      results: limited.results,
      control: { broke, ...control.results },
    };
  },
};
