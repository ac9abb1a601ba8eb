/**
 * Anna's lock server is killed while her request is pending. She gets the lock from the next
 * server, and is then paused.
 */
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { eventually } from '../../../support/waiting.ts';
import { countStale } from './support/application.ts';
import { PATIENCE_MS } from './support/program.ts';
import { startCluster, startServer } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'file-lock-service',
  about: "a lock request survives a lock server crash, and the client's stale write is rejected",
  needs: { etcd: 'etcd-server' },
  expected: {
    'anna keeps her place and token': true,
    "the report has ben's name": true,
    'stale writes rejected': 1,
  },
  controls: [withoutGuard('sign.ts', 'file', { "the report has ben's name": false })],
  async drive(app, context) {
    const backend = await startCluster(app, context);
    const [first, second] = [await startServer(app, backend), await startServer(app, backend)];
    app.env.LOCK_SERVERS = `etcd://127.0.0.1:${first.port},127.0.0.1:${second.port}`;
    await using locks = await connect(`etcd://127.0.0.1:${second.port}`);
    const earlier = await locks.acquire('files/report');

    const anna = app.start('anna', 'sign.ts anna', { pauseAt: { line: 'files.write' } });
    const findLockRequest = async () => (await locks.inspect('files/report')).waiters[0];
    await eventually(
      async () => Boolean(await findLockRequest()),
      "anna's lock request",
      PATIENCE_MS,
    );
    const { token } = (await findLockRequest())!;
    first.program.child.kill('SIGKILL');
    app.say(`is waiting with token ${token} when her lock server is killed`, 'anna');
    await earlier.release();
    await anna.paused();
    await app.run('ben', 'sign.ts ben');
    await anna.resume();
    const late = await anna.ended();
    return {
      'anna keeps her place and token': late.includes(`has token ${token}\n`),
      "the report has ben's name": app.read('shared/report.txt').includes('ben'),
      'stale writes rejected': countStale(late),
    };
  },
});
