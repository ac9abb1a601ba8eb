// Puts ten seats on sale, and gives each machine a share. Only this step needs a connection.
import { writeFileSync } from 'node:fs';
import { connect } from 'holdfast';

await using locks = await connect(process.env.HOLDFAST_URL ?? './locks');
const seats = locks.stock('seats');
await seats.add(10);

for (const machine of ['berlin', 'rome']) {
  const share = await seats.share(5);
  writeFileSync(`${machine}.share`, String(share));
  writeFileSync(`${machine}.sales`, '');
  console.log(`gives ${share.size} seats to ${machine}`);
}
