/**
 * A process with the schedules of the experiment `cron`. Each tick writes two bills: one after the file guard has
 * accepted the end of the job, and one without asking it (the control).
 */
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';

const [folder = '', url = '', name = '', ...schedules] = process.argv.slice(2);

const hf = await connect(url, {
  ttl: '3s',
  wait: '5m',
  holder: name,
  log: () => {},
});
for (const lock of schedules) {
  const guard = await guardFiles(join(folder, `jobs-${lock}`), { lock });
  hf.schedule(
    lock,
    '* * * * * *',
    (tick) =>
      guard.enter(tick, async (records) => {
        const record = `${tick.scheduledAt.getTime()}`;
        if (await records.read(record)) return;
        await pause(Math.random() * 600);
        appendFileSync(join(folder, 'unguarded'), `${tick.id}\n`);
        await records.write(record, 'done');
        appendFileSync(join(folder, 'guarded'), `${tick.id}\n`);
      }),
    { missed: 'all', historyMax: 1_000 },
  );
}
process.on('disconnect', () => process.exit());
process.send?.('running');
