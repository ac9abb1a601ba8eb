/**
 * Unauthenticated clients and a malicious user abuse the server's protocols. During each attack, a
 * well-behaved user's requests must succeed and its lease must stay alive, and the server must stay
 * within its memory limit.
 *
 * Control: the same server without a memory budget.
 */
import { join } from 'node:path';
import type { Experiment } from '../../../../../scripts/experiment.ts';
import { attack, CLIENT_MEMORY_BYTES } from './attacks/measure.ts';

export const experiment: Experiment = {
  about: "attackers can't make a well-behaved client fail or exhaust the server's memory",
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
