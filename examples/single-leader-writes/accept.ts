// Becomes the leader, and adds orders to a list in an S3 bucket.
import { connect } from 'holdfast';
import { guardObjects } from 'holdfast/guard/object';

const { env } = process;
if (!env.BUCKET_URL) throw new Error('Set BUCKET_URL to the address of a bucket.');
const store = {
  url: env.BUCKET_URL,
  region: env.AWS_REGION,
  accessKeyId: env.AWS_ACCESS_KEY_ID,
  secretAccessKey: env.AWS_SECRET_ACCESS_KEY,
};

await using locks = await connect(env.HOLDFAST_URL ?? './locks', { ttl: '3s' });
await using bucket = await guardObjects(store, { lock: 'orders' });
await using leadership = await locks.election('orders').campaign();
console.log(`leads with token ${leadership.token}`);

for (const order of process.argv.slice(2)) {
  await bucket.withFence(leadership, async (objects) => {
    const accepted = (await objects.read('accepted')) ?? '';
    await objects.write('accepted', `${accepted}${order}\n`);
  });
  console.log(`confirms ${order}`);
}

const list = await bucket.withFence(leadership, (objects) => objects.read('accepted'));
console.log(
  `finds [${String(list ?? '')
    .trim()
    .split('\n')}] accepted`,
);
