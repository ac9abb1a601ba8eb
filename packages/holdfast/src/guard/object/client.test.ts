/** Tests how the object store client reads responses and signs requests. */
import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { awsSigner, ObjectStore } from './client.ts';

const ABSENT = { ifNoneMatch: '*' } as const;

describe('the object store client', () => {
  const answering = (status: number, body: string | ReadableStream = ''): ObjectStore =>
    new ObjectStore({ url: 'http://s3/bucket', fetch: async () => new Response(body, { status }) });
  const put = (status: number) => answering(status).put('f', Uint8Array.of(1), ABSENT);

  it.each([
    [300, 'unknown'],
    [400, 'rejected'],
    [403, 'rejected'],
    [404, 'unknown'],
    [499, 'rejected'],
    [500, 'unknown'],
  ])('reports a write that gets status %i as %s', async (status, outcome) => {
    await expect(put(status)).rejects.toMatchObject({ code: 'unavailable', outcome });
  });

  it('distinguishes a failed precondition from a response that asks for a retry', async () => {
    const outcomes = await Promise.all([200, 412, 408, 409, 429].map(put));
    expect(outcomes).toEqual(['done', 'rejected', 'again', 'again', 'again']);
  });

  it('reports a failed delete, unless the object is missing', async () => {
    await answering(404).delete('f');
    for (const status of [300, 403, 500]) {
      await expect(answering(status).delete('f')).rejects.toMatchObject({ code: 'unavailable' });
    }
  });

  it("doesn't return truncated content", async () => {
    const body = new ReadableStream({
      start: (controller) => controller.enqueue(Uint8Array.of(1)),
      pull: (controller) => controller.error(new Error('reset')),
    });
    const cutOff = { code: 'unavailable', message: expect.stringContaining('cut off') };
    await expect(answering(200, body).get('f')).rejects.toMatchObject(cutOff);
  });

  it('extends the timeout for a large response', async () => {
    const content = new Uint8Array(6_000_000);
    const fetch = async (): Promise<Response> => {
      const body = new ReadableStream({
        async start(controller) {
          await pause(100);
          controller.enqueue(content);
          controller.close();
        },
      });
      return new Response(body, { headers: { 'content-length': String(content.length) } });
    };
    const store = new ObjectStore({ url: 'http://s3/bucket', fetch, timeout: '20ms' });
    expect((await store.get('f'))?.body.length).toBe(content.length);
  });

  it("doesn't mistake content that looks like an error for a missing object", async () => {
    const body = '<Error><Code>NoSuchKey</Code></Error>';
    expect((await answering(200, body).get('f'))?.body.toString()).toBe(body);
    expect(await answering(404, body).get('f')).toBeUndefined();
  });
});

describe('AWS Signature Version 4', () => {
  const credentials = {
    accessKeyId: 'AKIAIOSFODNN7EXAMPLE',
    secretAccessKey: 'wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY',
    region: 'us-east-1',
    clock: new ManualClock({ wallMs: Date.UTC(2013, 4, 24) }),
  };
  const sign = awsSigner(credentials);

  it('matches the GET Object example in the AWS documentation', async () => {
    const headers = { range: 'bytes=0-9' };
    const request = new Request('https://examplebucket.s3.amazonaws.com/test.txt', { headers });
    expect((await sign(request)).headers.get('authorization')).toContain(
      'Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41',
    );
  });

  it("signs ! ' ( ) * in names and queries as botocore 1.43 does", async () => {
    const path = `${encodeURIComponent("it's (1) *new*!.csv")}?prefix=${encodeURIComponent("a (1)!*'")}`;
    const request = new Request(`https://examplebucket.s3.amazonaws.com/${path}`);
    expect((await sign(request)).headers.get('authorization')).toContain(
      'Signature=78051e650bec27c871e65c37d6164e1231d202d008f94f8e5159efb525765120',
    );
  });

  it('signs a body, its condition and a session token as botocore 1.43 does', async () => {
    const signWithSession = awsSigner({ ...credentials, sessionToken: 'session-1' });
    const sent: Request[] = [];
    const fetch = async (request: Request): Promise<Response> => {
      sent.push(request);
      return new Response('');
    };
    const url = 'https://examplebucket.s3.amazonaws.com';
    const store = new ObjectStore({ url, sign: signWithSession, fetch });
    await store.put('test.txt', Buffer.from('paid'), ABSENT);
    expect(await sent[0]!.text()).toBe('paid');
    expect(Object.fromEntries(sent[0]!.headers)).toMatchObject({
      'x-amz-security-token': 'session-1',
      authorization:
        'AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request, ' +
        'SignedHeaders=host;if-none-match;x-amz-content-sha256;x-amz-date;x-amz-security-token, ' +
        'Signature=8cf6ccf1905d16f59e26e429fe07c43bc720e78425cb64e0db83a9c9de4d6067',
    });
  });

  it.each(['accessKeyId', 'secretAccessKey', 'region'])('requires %s', (name) => {
    expect(() => awsSigner({ ...credentials, [name]: '' })).toThrow('Signing requests requires');
  });
});
