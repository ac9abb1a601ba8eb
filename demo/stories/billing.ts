/** The worker that leads the monthly billing run is killed partway through. */
import type { Verdict } from '../protocol.ts';
import { CUSTOMERS } from '../settings.ts';
import {
  countDuplicates,
  isFinished,
  killDuring,
  queryWrites,
  type Story,
  type StoryRun,
  until,
} from './story.ts';

const BILLS_BEFORE_CRASH = 5;

export const billing: Story = {
  id: 'billing',
  title: 'The leader dies during billing',
  summary: `Both workers have the same monthly schedule, and whichever one starts a run is that run's leader. That worker is killed after it has billed ${BILLS_BEFORE_CRASH} of ${CUSTOMERS.length} customers, and the other one takes over.`,
  button: 'Kill the leader mid-run',
  unprotectedButton: 'Try it without checkpoints',
  resource: 'Bills in the database',
  consolePage: '#/schedules/billing',
  play,
};

async function play(run: StoryRun): Promise<Verdict> {
  const { holdfast, pool, signal, say, showWrites } = run;
  say(
    "The demo starts the billing run now, so that you don't have to wait for the first of the month.",
  );
  // If an earlier run is unfinished, `trigger` resumes that run instead of starting a new one.
  const { id } = await until(signal, async () => {
    const result = await holdfast.schedules.trigger('billing', { extra: true });
    return result.isExtra && result;
  });
  const readBills = showWrites(() =>
    queryWrites(pool, 'select customer as item, worker, at from bills where run = $1', [id]),
  );
  const runs = holdfast.defineJob('billing');
  const isOver = async () => isFinished(await runs.get(id));

  await until(signal, async () => (await readBills()).length >= BILLS_BEFORE_CRASH || isOver());
  if (!(await isOver()))
    await killDuring(run, (await readBills()).at(-1)!.worker, () => until(signal, isOver));

  const bills = await readBills();
  const duplicates = countDuplicates(bills);
  if (duplicates > 0)
    return {
      outcome: 'damage',
      headline: `${duplicates} customers were billed twice.`,
      explanation:
        'Nothing recorded how far the first worker had gotten, so its successor started over.',
    };
  if (bills.length < CUSTOMERS.length)
    throw new Error(`The run was stopped after ${bills.length} bills.`);
  return {
    outcome: 'safe',
    headline: `All ${bills.length} customers were billed exactly once.`,
    explanation:
      "Each bill commits in the same transaction as the run's checkpoint, so the successor knows exactly where to resume.",
  };
}
