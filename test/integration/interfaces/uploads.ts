/** A real tus server, and the requests of its client. */
import { createServer, request } from 'node:http';
import { FileStore } from '@tus/file-store';
import { Server } from '@tus/server';
import type { Client } from '../../../packages/holdfast/src/index.ts';
import { holdfastLocker } from '../../../packages/holdfast/src/integrations/tus.ts';
import { listening } from '../../support/listening.ts';

const HEADERS = { 'tus-resumable': '1.0.0' };

/** Without a client, the server has tus's own locker, which knows only its process. Returns the URL. */
export function serveUploads(
  directory: string,
  hf: Client | undefined,
  closing: (() => unknown)[],
): Promise<string> {
  const tus = new Server({
    path: '/files',
    datastore: new FileStore({ directory }),
    lockDrainTimeout: 50,
    ...(hf && { locker: holdfastLocker(hf) }),
  });
  return listening(createServer(tus.handle.bind(tus)), closing);
}

/** Returns the id of the upload. */
export async function createUpload(server: string, length: number): Promise<string> {
  const headers = { ...HEADERS, 'upload-length': String(length) };
  const answer = await fetch(`${server}/files`, { method: 'POST', headers });
  return answer.headers.get('location')!.split('/').at(-1)!;
}

export async function readOffset(server: string, id: string): Promise<number> {
  const answer = await fetch(`${server}/files/${id}`, { method: 'HEAD', headers: HEADERS });
  return Number(answer.headers.get('upload-offset'));
}

/** The caller writes the body. */
export function beginPatch(server: string, id: string, offset: number) {
  const headers = {
    ...HEADERS,
    'upload-offset': offset,
    'content-type': 'application/offset+octet-stream',
  };
  const body = request(`${server}/files/${id}`, { method: 'PATCH', headers, agent: false });
  const status = new Promise((resolve, reject) => {
    body.on('response', (answer) => resolve(answer.resume().statusCode)).on('error', reject);
  });
  return { body, status };
}
