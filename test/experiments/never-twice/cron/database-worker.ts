/**
 * A process that uses `holdfast.schedule` without a lock backend. Each run writes one bill in its
 * transaction, and another to a file as the control. If a run finds a file named after a signal, it
 * deletes the file and sends itself that signal.
 */
import { randomUUID } from 'node:crypto';
import { appendFileSync, existsSync, rmSync } from 'node:fs';
import { STORES, type StoreName } from '#support/stores/index.ts';

const [store, address = '', file = ''] = process.argv.slice(2);

const notes = await (await STORES[store as StoreName]()).open(address);
const holdfast = await notes.guard({ ttl: '3s', log: () => {} });
holdfast.schedule(
  'billing',
  '* * * * * *',
  (tx, { id }) => {
    appendFileSync(file, `${id}\n`);
    for (const signal of ['SIGKILL', 'SIGSTOP']) {
      if (!existsSync(`${file}.${signal}`)) continue;
      rmSync(`${file}.${signal}`);
      process.kill(process.pid, signal);
    }
    return notes.write(tx, randomUUID(), id);
  },
  { missed: 'all', historyMax: 1_000 },
);
process.on('disconnect', () => process.exit());
process.send?.('running');
