/**
 * Starts a booking with each client, with and without the guard. The process pauses itself once
 * every booking has seen that its seat is available.
 */
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { book, describeFailure, openShops } from './shop.ts';

const [clients = '', locks = '', ...urls] = process.argv.slice(2);
process.on('disconnect', () => process.exit());
const lockClient = await connect(locks, { ttl: '5s', log: () => {} });
const shops = await openShops(lockClient, clients.split(','), urls);
const resumed = Promise.withResolvers<void>();
let readers = 0;

function stop(): void {
  process.kill(process.pid, 'SIGSTOP');
  resumed.resolve();
}

function meanwhile(): Promise<void> {
  if (++readers === 2 * shops.length) process.send?.('stopping', stop);
  return resumed.promise;
}

const outcomes = shops.map(async ({ name, orm, holdfast }) => {
  const [seat, plain] = [`paused/${name}`, `paused, control/${name}`];
  const late = { customer: 'old', meanwhile };
  const [outcome] = await Promise.all([
    holdfast.withLock(seat, (tx) => book(orm, tx, { ...late, seat })).catch(describeFailure),
    lockClient
      .withLock(plain, () => book(orm, orm.client, { ...late, seat: plain }))
      .catch(() => {}),
  ]);
  // Check that the client still works after losing its lock.
  const again = holdfast.withLock(seat, (tx) => book(orm, tx, { seat, customer: 'old' }));
  return `${outcome}; then ${await again.catch(describeFailure)}`;
});
process.send?.(await Promise.all(outcomes));
