/** Runs the guard on a real object store: SeaweedFS, or the bucket that HOLDFAST_TEST_S3_URL names. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type SeaweedFS, startSeaweedFS } from '#support/servers/seaweedfs.ts';
import { guardObjects, type ObjectGuard, type ObjectStoreOptions } from './index.ts';

const held = (token: number) => ({ lock: 'r', token });
/** The URL has the form `https://KEY:SECRET@host/bucket`. */
const given = process.env.HOLDFAST_TEST_S3_URL;

function givenStore(text: string): ObjectStoreOptions {
  const { origin, pathname, username, password } = new URL(text);
  const credentials = {
    accessKeyId: decodeURIComponent(username),
    secretAccessKey: decodeURIComponent(password),
    region: process.env.AWS_REGION ?? 'us-east-1',
  };
  return { url: origin + pathname, ...(username ? credentials : {}) };
}

describe.skipIf(!given && !installed('weed'))('on a real object store', () => {
  let seaweedfs: SeaweedFS | undefined;
  let guard: ObjectGuard;
  const name = `holdfast-test-${process.pid}-${Date.now()}`;

  beforeAll(async () => {
    if (!given) seaweedfs = await startSeaweedFS();
    const store = given ? givenStore(given) : { url: seaweedfs!.url, ...seaweedfs!.credentials };
    guard = await guardObjects(store, { lock: 'r' });
  });

  afterAll(() => seaweedfs?.stop());

  it('rejects a stale token, even after the content was deleted', async () => {
    await guard.withFence(held(34), (objects) => objects.write(name, 'new'));
    await expect(
      guard.withFence(held(33), (objects) => objects.write(name, 'late')),
    ).rejects.toMatchObject({ code: 'stale-token' });
    expect(await guard.peek(name)).toEqual(Buffer.from('new'));
    await guard.withFence(held(34), (objects) => objects.delete(name));
    expect(await guard.peek(name)).toBeUndefined();
    await expect(
      guard.withFence(held(33), (objects) => objects.write(name, 'late')),
    ).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('keeps the newest of concurrent writes', async () => {
    const object = `${name}-race`;
    const tokens = [1, 2, 3, 4, 5, 6, 7, 8];
    const writes = await Promise.allSettled(
      tokens.map((token) =>
        guard.withFence(held(token), (objects) => objects.write(object, String(token))),
      ),
    );
    expect(writes.at(-1)!.status).toBe('fulfilled');
    for (const write of writes) {
      if (write.status === 'rejected') expect(write.reason).toMatchObject({ code: 'stale-token' });
    }
    expect(String(await guard.peek(object))).toBe('8');
    await guard.withFence(held(8), (objects) => objects.delete(object));
  });
});
