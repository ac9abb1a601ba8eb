/**
 * Ben, Carl, and Anna line up for a lock. The etcd member that Ben and Anna are connected to is
 * killed after it has stored Anna's request, but before she gets the response. Ben is then paused
 * while he holds the lock.
 */

import { eventually } from '#support/waiting.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/index.ts';
import { startCuttableProxy } from '../../support/partition.ts';
import { countStale } from './support/application.ts';
import { PATIENCE_MS } from './support/program.ts';
import { startMembers, urlOf } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

const LOCK = 'files/report';

/** Sends a second lock request when the first one's response is lost, as a naive client would. */
const RETRY_AS_NEW_REQUEST = `
  let retry;
  const apply = locks.backend.apply.bind(locks.backend);
  locks.backend.apply = (batch, signal) => apply(batch, signal).catch((error) => {
    if (error.outcome === 'unknown' && batch.operations[0].type === 'request') retry ??= sign();
    throw error;
  });
  await sign();
  await retry;`;

export const story = defineStory({
  name: 'file-lock-service',
  about: 'waiters keep their places when their etcd member dies, and a retry is only granted once',
  needs: { etcd: 'etcd-server' },
  expected: {
    'ben keeps his place and token': true,
    "anna's response is lost": true,
    'anna keeps her token': true,
    'times anna gets the lock': 1,
    'names in the report': 'carl,anna',
    'stale writes rejected': 1,
  },
  controls: [
    {
      change: 'ben only knows the address of one member',
      edits: [
        [
          'sign.ts',
          '(HOLDFAST_URL,',
          "(name === 'ben' ? HOLDFAST_URL.split(',')[0] : HOLDFAST_URL,",
        ],
      ],
      harm: { 'ben keeps his place and token': false },
    },
    {
      change: 'a lock request whose response was lost is retried as a new request',
      edits: [['sign.ts', 'await sign();', RETRY_AS_NEW_REQUEST]],
      harm: { 'times anna gets the lock': 2 },
    },
    withoutGuard('sign.ts', 'file', { 'names in the report': 'ben', 'stale writes rejected': 0 }),
  ],
  async drive(app, context) {
    const members = await startMembers(context);
    const [doomed, ...others] = members;
    const network = await startCuttableProxy(context, doomed!.port);
    await using locks = await connect(urlOf(others), { ttl: '1m', log: () => {} });
    const earlier = await locks.acquire(LOCK);

    const ben = app.start('ben', 'sign.ts ben', {
      env: { HOLDFAST_URL: urlOf(members) },
      pauseAt: { line: 'files.write' },
    });
    await ben.printed(/is waiting/);
    const carl = app.start('carl', 'sign.ts carl', { env: { HOLDFAST_URL: urlOf(others) } });
    await carl.printed(/is waiting/);
    network.cutResponsesAfter(LOCK);
    const anna = app.start('anna', 'sign.ts anna', {
      env: { HOLDFAST_URL: urlOf([network, ...others]) },
    });
    const annasToken = await findToken(locks, 'anna');
    const bensToken = await findToken(locks, 'ben');
    const isResponseLost = network.areResponsesCut && !anna.output.includes('is waiting');
    await doomed!.kill();
    network.reset();
    app.say("has stored anna's request, but its leader is killed before she hears back", 'etcd');

    await anna.printed(/is waiting/);
    await earlier.release();
    await Promise.all([carl.succeeded(), anna.succeeded()]);
    if (ben.output.includes('PAUSED')) {
      await ben.resume();
      await ben.ended();
    }
    return {
      'ben keeps his place and token': ben.output.includes(`has token ${bensToken}\n`),
      "anna's response is lost": isResponseLost,
      'anna keeps her token': anna.output.includes(`has token ${annasToken}\n`),
      'times anna gets the lock': anna.output.match(/has token/g)?.length ?? 0,
      'names in the report': app.read('shared/report.txt').replaceAll('\n', ','),
      'stale writes rejected': countStale(ben.output),
    };
  },
});

/** Waits until the user's request is in the queue, and returns its token. */
async function findToken(locks: LockClient, user: string): Promise<number> {
  let token: number | undefined;
  const isQueued = async (): Promise<boolean> => {
    token = (await locks.inspect(LOCK)).waiters.find(({ holder }) => holder === user)?.token;
    return token !== undefined;
  };
  await eventually(isQueued, `${user}'s lock request`, PATIENCE_MS);
  return token!;
}
