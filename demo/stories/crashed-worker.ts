/**
 * A worker is killed in the middle of an import, and the other worker resumes from the last
 * checkpoint.
 */
import type { JobDetails } from 'holdfast';
import { TTL_SECONDS } from '../connect.ts';
import { isFinished, linkToJob, type Story, type StoryRun, until } from './story.ts';

const PAGES = 12;

export const crashedWorker: Story = {
  id: 'crashed-worker',
  title: 'A job survives its worker',
  summary:
    'An import saves a checkpoint with each page. Its worker is killed partway through, and the other worker picks up where it left off.',
  buttons: { 'Kill a worker mid-job': importAndCrash },
};

async function importAndCrash(run: StoryRun): Promise<void> {
  const { holdfast, pool, workers, signal, say } = run;
  const imports = holdfast.defineJob<{ pages: number }>('import');
  const { id } = await imports.enqueue({ pages: PAGES }, { id: `catalog-${run.number}` });
  say({
    text: `An import of ${PAGES} pages is enqueued.`,
    link: { text: 'Watch the job', href: linkToJob('import', id) },
  });

  const waitForJob = (isReady: (job: JobDetails) => boolean) =>
    until(signal, async () => {
      const job = await imports.get(id);
      return job && (isFinished(job) || isReady(job)) && job;
    });
  const { state, holder } = await waitForJob((job) => Number(job.checkpoint) >= PAGES / 3);
  const worker = workers.find(({ name }) => state === 'running' && holder?.startsWith(name));
  if (worker) {
    await worker.kill();
    say({
      text: `${worker.name} is killed with SIGKILL. Its lease expires within ${TTL_SECONDS} seconds.`,
    });
  }
  const last = await waitForJob(isFinished).finally(() => worker?.start());

  const { rows } = await pool.query(`select page from imported_pages where job_id = '${id}'`);
  const pages = new Set(rows.map((row) => row.page)).size;
  if (rows.length > pages || (last.state === 'completed' && pages < PAGES))
    say({ text: `The import stored ${rows.length} rows for ${pages} pages.`, tone: 'bad' });
  else if (last.state === 'completed')
    say({ text: `All ${PAGES} pages were imported exactly once.`, tone: 'good' });
  else
    say({
      text: `The job was ${last.state} after ${pages} pages, each imported once.`,
      tone: 'good',
    });
}
