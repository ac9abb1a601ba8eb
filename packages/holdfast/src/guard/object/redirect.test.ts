/** Tests the object store client behind a gateway that redirects requests. */

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { ObjectStore } from './client.ts';

test("a write that a gateway redirects to a web page doesn't count as stored", async () => {
  const gateway = createServer(({ method }, response) => {
    response.writeHead(method === 'PUT' ? 303 : 200, { location: '/maintenance' }).end();
  });
  await once(gateway.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void gateway.close());
  const url = `http://127.0.0.1:${(gateway.address() as AddressInfo).port}/bucket`;
  const writing = new ObjectStore({ url }).put('a', Uint8Array.of(1), { ifNoneMatch: '*' });
  await expect(writing).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
});
