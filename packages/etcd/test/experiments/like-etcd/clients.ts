/**
 * Checks that third-party Python clients can't tell our server from a real etcd, over both gRPC
 * (using a C implementation) and the JSON gateway. Each script in `clients/` prints one line per
 * observation, and the output must match.
 *
 * Control: a server that omits previous values must produce different output.
 */
import { spawn } from 'node:child_process';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { startEtcd } from '../../../../../test/support/servers/etcd.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { openMemoryKv } from '../../../src/kv/memory/kv.ts';
import { serve } from '../../../src/server/serve.ts';
import { withoutPrevKv } from './etcdctl/without-prev-kv.ts';

/** Debian's packages work only with Debian's Python, which may not be the first on the path. */
const PYTHON = '/usr/bin/python3';
const PACKAGES = '/usr/lib/python3/dist-packages';
const SCRIPTS = ['over_grpc', 'over_json'];
const SCRIPT_MS_MAX = 60_000;
const STOPPED = 'ended with';

export const experiment: Experiment = {
  about: 'Python clients get the same results from our server and etcd, over both gRPC and JSON',
  needs: {
    etcd: 'etcd-server',
    [`${PACKAGES}/etcd3/__init__.py`]: 'python3-etcd3',
    [`${PACKAGES}/etcd3gw/__init__.py`]: 'python3-etcd3gw',
  },
  run,
};

async function run(context: Context): Promise<Report> {
  let equal = 0;
  let differ = 0;
  let detected = 0;
  for (const script of SCRIPTS) {
    const etcd = await startEtcd();
    context.cleanup(() => etcd.stop());
    const theirs = await runScript(context, script, etcd.port);
    const stopped = theirs.find((line) => line.startsWith(STOPPED));
    if (stopped !== undefined) throw new Error(`${script}.py against etcd ${stopped}`);
    const own = await runScript(context, script, await ours(context, (kv) => kv));
    const mutant = await runScript(context, script, await ours(context, withoutPrevKv));
    for (const [i, line] of theirs.entries()) {
      if (line === own[i]) equal++;
      else {
        differ++;
        context.log(`${script}\n  etcd: ${line}\n  ours: ${own[i]}`);
      }
      if (line !== mutant[i]) detected++;
    }
    differ += Math.max(0, own.length - theirs.length);
  }
  return {
    ok: equal > 0 && differ === 0 && detected > 0,
    results: { 'lines equal': equal, 'lines that differ': differ },
    control: { 'lines that differ when previous values are omitted': detected },
  };
}

async function ours(context: Context, mutate: (kv: Kv) => Kv): Promise<number> {
  const kv = await openMemoryKv({ retainRevisions: 0 });
  const server = await serve({ kv: mutate(kv), listen: { port: 0 }, name: 'm0' });
  context.cleanup(async () => {
    await server.close();
    await kv.close();
  });
  return server.port;
}

/** Runs a script and returns its lines; if it fails, the last one holds the error. */
async function runScript(context: Context, script: string, port: number): Promise<string[]> {
  const path = new URL(`clients/${script}.py`, import.meta.url).pathname;
  // The generated code of Debian's etcd3 works only with the Python implementation of protobuf.
  const env = { ...process.env, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION: 'python' };
  const child = spawn(PYTHON, [path, String(port)], { env, timeout: SCRIPT_MS_MAX });
  context.cleanup(() => child.kill('SIGKILL'));
  const chunks: Buffer[] = [];
  child.stdout.on('data', (chunk: Buffer) => chunks.push(chunk));
  const errors: Buffer[] = [];
  child.stderr.on('data', (chunk: Buffer) => errors.push(chunk));
  const code = await new Promise((resolve) => child.once('close', resolve));
  const output = Buffer.concat(chunks).toString().trimEnd().split('\n');
  if (code === 0) return output;
  const last = Buffer.concat(errors).toString().trimEnd().split('\n').at(-1);
  return [...output, `${STOPPED} ${code}: ${last}`];
}
