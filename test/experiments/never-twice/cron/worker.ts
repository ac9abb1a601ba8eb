/**
 * A worker for `prove cron`. Each run writes one bill after the file guard accepts the run's
 * completion, and an unguarded bill as the control.
 */
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';

const [folder = '', url = '', name = '', ...schedules] = process.argv.slice(2);

const locks = await connect(url, {
  ttl: '3s',
  waitTimeout: '5m',
  holder: name,
  log: () => {},
});
for (const lock of schedules) {
  const guard = await guardFiles(join(folder, `jobs-${lock}`), { lock });
  locks.schedule(lock, '* * * * * *', (run) => {
    const record = `${run.scheduledAt.getTime()}`;
    appendFileSync(join(folder, 'begun'), `jobs-${lock}/${record}\n`);
    return guard.withFence(run, async (records) => {
      if (await records.read(record)) return;
      await pause(Math.random() * 600);
      appendFileSync(join(folder, 'unguarded'), `${run.id}\n`);
      await records.write(record, 'done');
      appendFileSync(join(folder, 'guarded'), `${run.id}\n`);
    });
  });
}
process.on('disconnect', () => process.exit());
process.send?.('running');
