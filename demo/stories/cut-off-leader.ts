/** The leader loses its connection to the database, but can still reach the email service. */
import type { LockRequest } from 'holdfast';
import type { Verdict, Write } from '../protocol.ts';
import { ELECTION } from '../settings.ts';
import { countDuplicates, type Story, type StoryRun, until } from './story.ts';

const STANDBY = { kind: 'waiting', label: 'standby' } as const;
const WHY_IT_OVERLAPPED =
  "A leader can't stop in time if someone breaks its lock or it freezes, which is why a resource should check fencing tokens too.";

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
  // A worker that was just killed stays in the election until its lease expires.
  const isAlive = (candidate: LockRequest) =>
    workers.some(({ state }) => state.pid === candidate.pid);
  const [leader, standby, token] = await until(signal, async () => {
    const { holders, waiters } = await inspect();
    const [first, second] = [...holders, ...waiters];
    if (!first || !second || ![first, second].every(isAlive)) return false;
    return [first.holder!, second.holder!, first.token] as const;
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

  await until(signal, async () => {
    if ((await inspect()).holder?.token !== token)
      throw new Error('The leader was replaced before it could be cut off.');
    return sentBy(leader, await readEmails()).length >= 3;
  });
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
  return judge(await readEmails(), [leader, standby], run.isProtected);
}

function sentBy(worker: string, emails: readonly Write[]): Write[] {
  return emails.filter((email) => email.worker === worker);
}

function judge(
  emails: readonly Write[],
  [leader, successor]: [string, string],
  isProtected: boolean,
): Verdict {
  const gapMs = sentBy(successor, emails)[0]!.atMs - sentBy(leader, emails).at(-1)!.atMs;
  const seconds = (Math.abs(gapMs) / 1_000).toFixed(1);
  if (gapMs < 0)
    return {
      outcome: 'damage',
      headline: `Two leaders ran at once, and ${countDuplicates(emails)} customers got the same email twice.`,
      explanation: `${leader} kept sending for ${seconds} seconds after ${successor} had taken over. ${isProtected ? WHY_IT_OVERLAPPED : 'It never checked whether it was still the leader.'}`,
    };
  return {
    outcome: 'safe',
    headline: 'There was never more than one leader.',
    explanation: `${leader} sent its last email ${seconds} seconds before ${successor} sent its first. A leader times its lease on its own clock, so it knows when to stop without reaching anyone.`,
  };
}
