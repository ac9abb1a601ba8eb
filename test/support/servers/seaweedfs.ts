/**
 * Starts SeaweedFS, an S3-compatible object store, and creates a bucket. The first conditional
 * write takes about 20 s.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { awsSigner } from '../../../packages/holdfast/src/guard/object/client.ts';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

export interface SeaweedFS extends Daemon {
  /** The URL of a bucket. */
  readonly url: string;
  readonly credentials: typeof KEYS;
}

const KEYS = { accessKeyId: 'test', secretAccessKey: 'secret', region: 'us-east-1' };
/** SeaweedFS's components. Each needs one HTTP port and one gRPC port. */
const PARTS = ['master', 'volume', 'filer', 's3'];

export async function startSeaweedFS(): Promise<SeaweedFS> {
  const directory = freshDirectory('seaweedfs');
  const config = join(directory, 's3.json');
  const credentials = [{ accessKey: KEYS.accessKeyId, secretKey: KEYS.secretAccessKey }];
  const identities = [{ name: 'test', credentials, actions: ['Admin'] }];
  writeFileSync(config, JSON.stringify({ identities }));
  const ports = [];
  let port = 0;
  for (const part of PARTS) {
    port = await freePort();
    ports.push(`-${part}.port=${port}`, `-${part}.port.grpc=${await freePort()}`);
  }
  const url = `http://127.0.0.1:${port}/bucket`;
  const sign = awsSigner(KEYS);
  const createBucket = async (): Promise<boolean> => {
    // Time out quickly, because a request that arrives during startup may never get a response.
    const signal = AbortSignal.timeout(1_000);
    const { ok } = await fetch(await sign(new Request(url, { method: 'PUT' })), { signal });
    return ok;
  };
  const daemon = await startDaemon({
    command: 'weed',
    args: [
      ...['server', '-ip=127.0.0.1', '-ip.bind=127.0.0.1', `-dir=${directory}`, ...ports],
      ...['-filer', '-s3', `-s3.config=${config}`, '-s3.port.iceberg=0'],
      '-master.volumeSizeLimitMB=64',
    ],
    port,
    directory,
    ready: () => createBucket().catch(() => false),
    stopSignal: 'SIGKILL',
  });
  return { ...daemon, url, credentials: KEYS };
}
