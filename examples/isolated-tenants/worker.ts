// Takes a lock and wins an election. Every tenant uses the same names, but in its own database.
import { once } from 'node:events';
import { connect } from 'holdfast';

await using locks = await connect(process.env.DATABASE_URL, { ttl: '5s' });

const lock = await locks.acquire('import', { onWait: () => console.log('has to wait') });
console.log(`holds import: ${lock}`);
const leadership = await locks.election('scheduler').campaign();
console.log(`leads scheduler: ${leadership}`);

await once(process.stdin.resume(), 'end'); // Ctrl-D releases both
