/** Runs the examples of docs/witnesses.md with a server, four witnesses and the command line. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test, vi } from 'vitest';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';
import { systemClock } from '../../src/base/node/system.ts';
import { openEngine } from '../../src/engine/open.ts';
import { fetchSealKeys } from '../../src/guard/seals/fetched-seal-keys.ts';
import { generateSealKey, sealKeySet, sealToken, verifySeal } from '../../src/guard/seals/seal.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import type { SealedToken } from '../../src/model/seal.ts';
import { writeSealKeys } from '../../src/model/seal-keys.ts';
import { serve } from '../../src/server/serve.ts';
import { openLog, witnessGroup } from '../../src/witness/index.ts';
import { parseVerifierKey } from '../../src/witness/note.ts';
import { witnessServer } from '../../src/witness/server.ts';
import { Witness } from '../../src/witness/witness.ts';
import { listening } from '../support/listening.ts';
import { MAIN } from '../support/servers/holdfast.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

async function holdfast(...args: string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, [MAIN, ...args])).stdout;
}

/** Runs `holdfast witness` and returns its line of the policy file. */
async function startWitness(...args: string[]): Promise<string> {
  const options = ['--listen', '0', ...args];
  const child = spawn(process.execPath, [MAIN, 'witness', ...options], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const ended = once(child, 'exit');
  onTestFinished(async () => {
    child.kill();
    expect(await ended).toEqual([0, null]);
  });
  let said = '';
  while (!/^witness .*\n/m.test(said)) said += (await once(child.stdout, 'data'))[0];
  return /^witness .*/m.exec(said)![0];
}

test('the examples of docs/witnesses.md certify a token and a file', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-witnesses-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const at = (name: string): string => join(directory, name);
  const engine = await openMemoryKv();
  const server = await serve({ engine, listen: { port: 0 } });
  onTestFinished(() => server.close());
  const url = `etcd://127.0.0.1:${server.port}`;

  const orders = await openLog(at('orders-log'), { name: 'example.com/orders' });
  await orders.close();
  await holdfast('seal-keys', 'rotate', '--server', url);
  const logs = [orders.key];

  const sealKeys = await fetchSealKeys(server.url);
  const lines = [...logs.map((key) => `log ${key}`)];
  const args = logs.flatMap((key) => ['--log', key]);
  lines.push(await startWitness(at('a'), '--name', 'a', '--seal-keys', server.url, ...args));
  for (const name of ['b', 'c', 'd']) {
    const options = { name, sealKeys, clock: systemClock };
    const witness = await Witness.open(await openEngine('memory:'), options);
    const closing: (() => unknown)[] = [];
    const own = await listening(
      witnessServer(witness, { logs: logs.map(parseVerifierKey) }),
      closing,
    );
    for (const close of closing) onTestFinished(async () => void (await close()));
    lines.push(`witness ${name} ${witness.key.text} ${own}`);
  }
  // All four must sign, so the separate process is needed.
  lines.push('group all 4 a b c d', 'quorum all');
  writeFileSync(at('witnesses.policy'), lines.join('\n'));

  const page = readFileSync('docs/witnesses.md', 'utf8');
  const examples = [...page.matchAll(/```ts\n(.*?)```/gs)].map(([, text]) => text!);
  expect(examples).toHaveLength(2);
  const program = [...examples, 'await log.close(); await orders.close(); await hf.close();']
    .join('\n')
    .replace('etcd://authority:2379', url)
    .replace(/'(\.\/orders(?:-log)?|witnesses\.policy|42\.tlog-proof)'/g, (_, name) =>
      JSON.stringify(at(name)),
    );
  const flags = [...SOURCE_FLAGS, '--input-type=module', '--eval', program];
  await promisify(execFile)(process.execPath, flags);

  const policy = ['--policy', at('witnesses.policy')];
  const content = ['--content', at('orders/42.json')];
  const verified = await holdfast('verify', at('42.tlog-proof'), ...policy, ...content);
  expect(verified).toContain('42.json is in example.com/orders, in entry 0 of 1\nsigned by');
  writeFileSync(at('other.json'), '{"paid":false}');
  const other = ['--content', at('other.json')];
  await expect(holdfast('verify', at('42.tlog-proof'), ...policy, ...other)).rejects.toThrow(
    'not the content that was certified',
  );
});

test('a witness certifies with the share that `holdfast witness deal` has made for it', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-shares-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const [place, keys, policy, shares] = ['witness', 'keys.json', 'one.policy', 'shares'].map(
    (name) => join(directory, name),
  ) as [string, string, string, string];
  const engine = await openEngine(place);
  const { key } = await Witness.open(engine, { name: 'w.example/one', clock: systemClock });
  await engine.close();
  writeFileSync(policy, `witness one ${key.text}\ngroup all 1 one\nquorum all`);
  const dealt = await holdfast('witness', 'deal', policy, '--save', shares);
  await expect(holdfast('witness', 'deal', policy, '--save', shares)).rejects.toThrow('EEXIST');

  const authority = generateSealKey('k');
  writeFileSync(keys, writeSealKeys([authority]));
  const share = join(shares, 'one.share');
  const line = await startWitness(place, '--seal-keys', keys, '--share', share);
  const lines = [line.replace('w.example/one', 'one'), 'group all 1 one', 'quorum all'];
  const witnesses = witnessGroup([...lines, /^threshold .*/m.exec(dealt)![0]].join('\n'));
  const names = { tenant: '', resource: 'orders', holder: 'a' };
  const expiresAtMs = systemClock.wall() + 300_000;
  const sealed = sealToken(sealKeySet([authority]), { token: 5, ...names, expiresAtMs });
  const { seal } = await witnesses.certify({ seal: sealed } as SealedToken);
  expect(seal).toMatch(/^hf1\.threshold\./);
  expect(verifySeal(witnesses, seal, {}, systemClock.wall()).token).toBe(5);
});
