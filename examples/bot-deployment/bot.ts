// The elected instance of a bot answers each line of inbox.txt.
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'holdfast';
import { guardJobs } from 'holdfast/guard/job';

await using hf = await connect('./locks', { ttl: '3s' });
// A record must last as long as its message, and this inbox is never emptied.
await using records = await guardJobs('./answered', { lock: 'bot', rememberFor: '36500d' });

await hf.election('bot').lead((leadership) =>
  records.enter(leadership, async (jobs) => {
    while (!leadership.signal.aborted) {
      const messages = (await readFile('inbox.txt', 'utf8')).trim().split('\n');
      for (const [line, message] of messages.entries()) {
        const { state } = await jobs.start(`message-${line}`);
        if (state === 'done') continue;
        await answer(message);
        await jobs.finish(`message-${line}`);
      }
      await sleep(1_000);
    }
  }),
);

/** Stands for the calls to a language model and a chat service. */
async function answer(message: string): Promise<void> {
  console.log(`thinks about "${message}"`);
  await sleep(2_000);
  console.log(`answers "${message}"`);
}
