// A bot that replies to each line of inbox.txt in outbox.txt. Only the elected leader replies.
import { appendFile, readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import Database from 'better-sqlite3';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/sqlite';

// This inbox is never emptied, so keep the record of each reply indefinitely. Otherwise, the bot
// could reply to old messages again.
await using holdfast = await createHoldfast(() => new Database('bot.db'), {
  ttl: '3s',
  retention: '36500d',
});

await holdfast.election('bot').lead(async ({ signal }) => {
  for (let line = 0; !signal.aborted;) {
    const message = (await readFile('inbox.txt', 'utf8')).trim().split('\n')[line];
    if (message === undefined) {
      await sleep(1_000);
      continue;
    }
    try {
      await holdfast.effect(`message-${line}`, () => answer(message), { timeout: '10s' });
    } catch (error) {
      if (!HoldfastError.is(error) || !['in-doubt', 'cancelled'].includes(error.code)) throw error;
      console.log(`skips "${message}", which may already have an answer`);
    }
    line++;
  }
});

/** Stands in for calls to a language model and a chat service. */
async function answer(message: string): Promise<void> {
  console.log(`thinks about "${message}"`);
  await sleep(2_000);
  await appendFile('outbox.txt', `Re: ${message}\n`);
  console.log(`answers "${message}"`);
}
