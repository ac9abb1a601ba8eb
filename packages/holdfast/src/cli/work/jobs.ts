/** `holdfast jobs`: lists, cancels and restarts the jobs in a guarded database. */
import { summarizeJob } from '../../client/survey/work-rows.ts';
import { Command } from '../command.ts';
import { JSON_OPTION } from '../options.ts';
import { print } from '../output.ts';
import { DATABASE_OPTION, DEFAULT_URL_OPTION, withDatabase } from './database.ts';
import { printReports } from './print.ts';

export const command = new Command('jobs')
  .description(`list, cancel and restart the jobs of db.job and db.scheduleJob

  holdfast jobs --database postgres://app@db/shop
  holdfast jobs cancel import/2026-12
  holdfast jobs restart import/2026-12`)
  .option(...JSON_OPTION)
  .option(...DATABASE_OPTION)
  .option(...DEFAULT_URL_OPTION)
  .handle(async (values) => {
    printReports(await withDatabase(values, ({ jobs }, limit) => jobs.list(limit)), {
      noun: 'jobs',
      isJson: values.json,
      columns: {
        ID: (job) => job.id,
        STATE: (job) => job.state,
        PROGRESS: (job) => summarizeJob(job).progress,
        UPDATED: (job) => new Date(job.updatedAtMs).toJSON(),
        HOLDER: (job) => job.holder,
        'LAST ERROR': (job) => job.lastError,
      },
    });
    return 0;
  });

verb('cancel', 'refuse all further commits of a job; its earlier ones stay').handle(
  async ({ id, ...values }) => {
    await withDatabase(values, ({ jobs }, limit) => jobs.cancel(id, limit));
    print('the job is cancelled');
    return 0;
  },
);

verb('restart', 'let a job run again, from its checkpoint').handle(async ({ id, ...values }) => {
  await withDatabase(values, ({ jobs }, limit) => jobs.restart(id, limit));
  print('the job runs again when a process calls it');
  return 0;
});

function verb(name: string, about: string) {
  return command
    .verb(name, about)
    .argument('<id>')
    .option(...DATABASE_OPTION)
    .option(...DEFAULT_URL_OPTION);
}
