// Keeps a host in a group for as long as this process keeps renewing its session.
import { once } from 'node:events';
import { connect } from 'holdfast';

const host = process.argv[2] ?? 'web-1';

await using locks = await connect(process.env.HOLDFAST_URL ?? './locks', { ttl: '6s' });
const membership = await locks.group('hosts').join({ value: host });

console.log('is up (press Ctrl-D to leave)');
await once(process.stdin.resume(), 'end');
await membership.leave();
