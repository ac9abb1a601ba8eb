// Adds a host to a shared list with compare-and-set, so concurrent writers can't lose an update.
import { connect } from 'holdfast';

const host = process.argv[2] ?? 'web-1';

await using locks = await connect(process.env.HOLDFAST_URL ?? './locks');
const cell = locks.cell('config/hosts');

for (;;) {
  const current = await cell.get();
  const hosts = current ? `${current.value},${host}` : host;
  const version = await cell.compareAndSet(current?.version ?? 0, hosts);
  if (version !== undefined) {
    console.log(`stores ${hosts} as version ${version}`);
    break;
  }
  console.log('finds that the list has changed, and reads it again');
}
