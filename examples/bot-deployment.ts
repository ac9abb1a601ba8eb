/**
 * A chat bot answers each message once. Its instances elect the one that polls for messages. During a deployment, the old instance
 * is frozen while it works through a list of messages. The new one is elected, and answers those that are left. Then the old one
 * resumes, with its list.
 *
 * The guard keeps a record for each message, and an older term cannot begin what a newer one has begun. It cannot take back an answer:
 * an instance that is frozen between the record and the answer still answers late.
 */
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardJobs } from '../src/guard/job.ts';
import type { Client, Leadership } from '../src/index.ts';
import { startProcesses } from './support/takeover.ts';
import { outcomeOf } from './support/worker.ts';

const MESSAGES = ['hello', 'where is my order?', 'thanks'] as const;

export const story: Story = {
  about: 'a bot is replaced while it answers: each message gets one answer, or two',
  async run(context) {
    const results = await runOnce(context, true);
    const control = await runOnce(context, false);
    const ok = results['messages answered twice'] === 0 && results['messages answered'] === 3;
    return { ok: ok && Number(control['messages answered twice']) > 0, results, control };
  },
};

async function runOnce(context: Context, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With a record of each message:' : '\nWithout a record:');
  const { clients, expire } = await startProcesses(context, 'old', 'new');
  await using guard = await guardJobs(join(context.scratch, 'messages'), { lock: 'bot' });
  const answered: string[] = [];

  const answer = async (term: string, message: string): Promise<unknown> => {
    if (!guarded) return answered.push(message);
    return await guard.enter(term, async (jobs) => {
      if ((await jobs.start(message)).state === 'done') return;
      answered.push(message);
      await jobs.finish(message);
    });
  };
  const poll = async (hf: Client, freeze?: (term: Leadership) => Promise<void>): Promise<void> => {
    const leadership = await hf.election('bot').campaign();
    // As text. The guard refuses a lost leadership object by itself, without comparing it with the mark.
    const term = String(leadership);
    const messages = MESSAGES.filter((message) => !answered.includes(message));
    for (const [i, message] of messages.entries()) {
      if (i === 1) await freeze?.(leadership);
      const result = await outcomeOf(() => answer(term, message));
      context.log(`  the ${hf.identity.holder} instance answers "${message}": ${result}`);
    }
    await leadership.release();
  };
  await poll(clients.old, async (leadership) => {
    context.log('  the old instance is frozen');
    await expire(leadership);
    await poll(clients.new);
    context.log('  the old instance resumes');
  });
  const distinct = new Set(answered).size;
  return {
    'messages answered': distinct,
    'messages answered twice': answered.length - distinct,
  };
}
