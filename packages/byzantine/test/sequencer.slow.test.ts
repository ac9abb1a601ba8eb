/**
 * Follows docs/guides/witnesses.md to operate a file metadata log with real sequencer processes.
 */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { listening } from '#support/listening.ts';
import { freePort, startDaemon } from '#support/servers/daemon.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { openMemoryBackend } from '../../holdfast/src/backend/memory.ts';
import { systemClock } from '../../holdfast/src/base/node/system.ts';
import { connect } from '../../holdfast/src/index.ts';
import { command } from '../src/cli/sequencer.ts';
import { saveKey } from '../src/cli/setup.ts';
import { command as verify } from '../src/cli/verify.ts';
import { guardMetadata, openWitnesses } from '../src/index.ts';
import { parsePolicy } from '../src/policy.ts';
import { createWitness, Witness } from '../src/witness.ts';

test('a log survives killing its sequencer mid-commit, and then replacing a witness', async () => {
  const closing: (() => unknown)[] = [];
  const directory = temporaryDirectory();
  onTestFinished(async () => void (await Promise.all(closing.map((close) => close()))));
  const at = (name: string) => join(directory, name);
  await using group = await startLocalGroup();
  const relay = createServer(async (request, response) => {
    const [, to = '', path] = request.url!.split('/');
    const relayed = await group.network({
      to,
      path: `/${path}`,
      body: await text(request).catch(() => ''),
    });
    response.writeHead(relayed.status).end(await relayed.text());
  });
  const backends = [...group.backends];
  const usePolicy = async (lines: string): Promise<void> => {
    writeFileSync(at('witnesses.policy'), lines);
    for (const [i, backend] of backends.entries()) {
      await group.members[i]![Symbol.asyncDispose]();
      group.members[i] = await Witness.open(backend, {
        policy: parsePolicy(lines),
        clock: systemClock,
      });
    }
  };
  const policy = ['--policy', at('witnesses.policy')];
  const options = [...policy, '--key', at('orders.key')];
  const port = await freePort();
  const startSequencer = async () => {
    const args = [
      MAIN,
      'witness',
      'sequencer',
      'run',
      './metadata',
      ...options,
      '--listen',
      `127.0.0.1:${port}`,
    ];
    const daemon = await startDaemon({ command: process.execPath, args, port, directory });
    closing.push(() => daemon.kill());
    return daemon;
  };
  await using locks = await connect('memory:');
  const open = async () =>
    guardMetadata(`http://127.0.0.1:${port}`, {
      locks,
      witnesses: await openWitnesses(at('witnesses.policy'), { key: at('alice.key') }),
    });

  const base = `${group.policy.replaceAll('http:/', await listening(relay, closing))}\nholder ${await saveKey(at('alice.key'), 'alice')} *\n`;
  await usePolicy(base);
  await saveKey(at('orders.key'), 'example.com/orders');
  await usePolicy(
    base + (await runCommand(command, ['start', ...options, '--lock', 'orders/{name}'])).out,
  );
  const first = await startSequencer();
  const [, code = ''] = /## File metadata.*?```ts\n(.*?)```/s.exec(
    readFileSync('docs/guides/witnesses.md', 'utf8'),
  )!;
  const program = `process.chdir(${JSON.stringify(directory)});\n${code.replace('8430', `${port}`)}`;
  await promisify(execFile)(process.execPath, [
    ...SOURCE_FLAGS,
    '--input-type=module',
    '--eval',
    program,
  ]);
  for (const content of ['paid', 'unpaid']) writeFileSync(at(content), content);
  const check = (...claim: string[]) =>
    runCommand(verify, [at('42.proof'), ...policy, '--file', '42.txt', ...claim]);
  expect((await check('--content', at('paid'))).out).toContain('has this content at commit 2');
  expect((await check('--content', at('unpaid'))).said).toContain('has different content');
  expect((await check('--absent')).said).toContain('exists');

  // Let two witnesses vote, so that no other commit can use this number. Then kill the sequencer
  // and abort the holder's call.
  const orders = await open();
  const giveUp = new AbortController();
  const votes: number[] = [];
  group.network = async (sent) => {
    if (sent.path !== '/sign-commit' || JSON.parse(sent.body).commit.changes.length === 0)
      return await group.deliver(sent);
    if (sent.to <= 'b' && votes.push((await group.deliver(sent)).status) === 2)
      await first.kill().then(() => giveUp.abort());
    return new Response('', { status: 503 });
  };
  await expect(
    orders.withLock('orders/42', (files) => files.delete('42.txt'), { signal: giveUp.signal }),
  ).rejects.toMatchObject({ outcome: 'unknown' });
  expect(votes).toEqual([200, 200]);
  group.network = group.deliver;
  const second = await startSequencer();
  await orders.withLock('orders/7', (files) => files.record('7.txt', 'paid'));
  writeFileSync(at('42.proof'), await orders.prove('42.txt'));
  expect((await check('--absent')).out).toContain('does not exist at commit 6');

  await second.kill();
  await group.members[0]![Symbol.asyncDispose]();
  backends[0] = openMemoryBackend();
  closing.push(() => backends[0]!.close());
  const replaced = base.replace(
    group.members[0]!.key.text,
    (await createWitness(backends[0], { name: 'a' })).text,
  );
  writeFileSync(at('new.policy'), replaced);
  await usePolicy(
    replaced +
      (
        await runCommand(command, [
          'continue',
          at('witnesses.policy'),
          '--policy',
          at('new.policy'),
        ])
      ).out,
  );
  await startSequencer();
  const successor = await open();
  await successor.withLock('orders/8', (files) => files.record('8.txt', 'paid'));
  expect(await successor.list()).toMatchObject([{ path: '7.txt' }, { path: '8.txt' }]);
}, 120_000);
