/** The leader loses its connection to the database, but can still reach the email service. */
import type { Verdict, Write } from '../protocol.ts';
import { ELECTION } from '../settings.ts';
import { countDuplicates, type Story, type StoryRun, until } from './story.ts';

export const cutOffLeader: Story = {
  id: 'cut-off-leader',
  title: 'The leader is cut off',
  summary:
    "The elected leader emails shipping notices. It loses its connection to the database, but it keeps running and can still send email. The email service doesn't check fencing tokens, so the leader has to stop by itself.",
  button: 'Cut off the leader',
  unprotectedButton: 'Try it without stepping down',
  resource: 'Notices that the email service sent',
  consolePage: `#/queue/${ELECTION}`,
  play,
};

async function play(run: StoryRun): Promise<Verdict> {
  const { holdfast, database, workers, services, signal, say, showWrites } = run;
  const inspect = () => holdfast.locks.inspect(ELECTION);
  const [leader, standby] = await until(signal, async () => {
    const {
      holder,
      waiters: [waiter],
    } = await inspect();
    return holder && waiter && ([holder.holder!, waiter.holder!] as const);
  });
  const sinceMs = Date.now();
  say('is the leader, so it sends the emails.', {
    worker: leader,
    activity: { kind: 'holding', label: 'leader' },
  });
  say('is on standby.', { worker: standby, activity: STANDBY });
  const readEmails = showWrites(async () =>
    services.emails
      .filter(({ atMs }) => atMs >= sinceMs)
      .map(({ parcel, worker, atMs }) => ({ item: `Parcel ${parcel}`, worker, atMs })),
  );
  const waitForEmails = (worker: string, count: number) =>
    until(signal, async () => sentBy(worker, await readEmails()).length >= count);

  await waitForEmails(leader, 3);
  database.send({ type: 'cut-off', worker: leader });
  try {
    say('is cut off from the database.', {
      worker: leader,
      activity: { kind: 'holding', label: 'cut off' },
    });
    await waitForEmails(standby, 6);
  } finally {
    // A leader that never checks would send duplicates forever.
    for (const worker of workers) worker.send({ type: 'unprotect' });
    database.send({ type: 'cut-off' });
  }
  say(`The network is repaired${run.isProtected ? '' : `, and the demo stops ${leader}'s loop`}.`);
  await until(signal, async () =>
    (await inspect()).waiters.some(({ holder }) => holder === leader),
  );
  say('rejoins the election, and is on standby.', { worker: leader, activity: STANDBY });
  await waitForEmails(standby, sentBy(standby, await readEmails()).length + 4);
  return judge(await readEmails(), leader, standby);
}

const STANDBY = { kind: 'waiting', label: 'standby' } as const;

function sentBy(worker: string, emails: readonly Write[]): Write[] {
  return emails.filter((email) => email.worker === worker);
}

function judge(emails: readonly Write[], leader: string, successor: string): Verdict {
  const gapMs = sentBy(successor, emails)[0]!.atMs - sentBy(leader, emails).at(-1)!.atMs;
  const seconds = (Math.abs(gapMs) / 1_000).toFixed(1);
  if (gapMs < 0)
    return {
      isSafe: false,
      headline: `Two leaders ran at once, and ${countDuplicates(emails)} customers got the same email twice.`,
      explanation: `${leader} kept sending for ${seconds} seconds after ${successor} had taken over.`,
    };
  return {
    isSafe: true,
    headline: 'There was never more than one leader.',
    explanation: `${leader} sent its last email ${seconds} seconds before ${successor} sent its first. A leader times its lease on its own clock, so it knows when to stop without reaching anyone.`,
  };
}
