/**
 * The control for `prove run`. It holds a lock while a command runs, but doesn't kill the command
 * before the lock expires.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';

const [url = '', lock = '', script = ''] = process.argv.slice(2);
const locks = await connect(url);
await locks.withLock(lock, async () => {
  await once(spawn('sh', ['-c', script], { stdio: 'ignore' }), 'exit');
});
