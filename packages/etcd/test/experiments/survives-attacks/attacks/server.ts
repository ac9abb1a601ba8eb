/** Runs the target server in its own process. Its first IPC message is the port. */
import { execFileSync } from 'node:child_process';
import { openFileKv } from '../../../../src/kv/file/kv.ts';
import { openKv } from '../../../../src/kv/open.ts';
import { type ServeOptions, serve } from '../../../../src/server/serve.ts';

export interface ServerSettings
  extends Pick<ServeOptions, 'clientMemoryBytesMax' | 'tenantLimits'> {
  /** A directory, or the URL of an etcd. */
  readonly store: string;
  readonly quotaBytes?: number;
}

/** Few enough for an attacker to use up. */
const DESCRIPTORS = 512;

const { store, quotaBytes, ...options } = JSON.parse(process.argv[2]!) as ServerSettings;
execFileSync('prlimit', [`--pid=${process.pid}`, `--nofile=${DESCRIPTORS}:${DESCRIPTORS}`]);
const kv = await (store.startsWith('etcd:') ? openKv(store) : openFileKv(store, { quotaBytes }));
const server = await serve({ kv, listen: { port: 0 }, ...options });
process.on('disconnect', () => process.exit());
process.send?.(server.port);
