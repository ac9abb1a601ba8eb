/** Runs the example from docs/guides/without-a-database.md in two NestJS applications. */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import * as common from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import * as nestSchedule from '@nestjs/schedule';
import { transformSync } from 'esbuild';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { listLockSchedules, runOnce } from '#support/schedules.ts';
import { eventually } from '#support/waiting.ts';
import { openMemoryBackend } from '../backend/memory.ts';
import { connect, LockClient } from '../client/client.ts';
import * as nestjs from './nestjs.ts';

const [, EXAMPLE = ''] =
  /```ts\n([^`]*'holdfast\/nestjs'.*?)```/s.exec(
    readFileSync('docs/guides/without-a-database.md', 'utf8'),
  ) ?? [];

let backend: Awaited<ReturnType<typeof openMemoryBackend>>;
let apps: common.INestApplicationContext[];
/** Records the arguments of each call to `sendReport`. */
let sent: unknown[];

beforeEach(async () => {
  backend = openMemoryBackend();
  [apps, sent] = [[], []];
});

afterEach(async () => {
  for (const app of apps) await app.close();
  await backend.close();
});

/** Starts an instance of the application, whose schedule runs every second. */
async function start(example: string): Promise<common.INestApplicationContext> {
  const { code } = transformSync(example.replace('0 3 * * *', '* * * * * *'), {
    loader: 'ts',
    format: 'cjs',
    tsconfigRaw: { compilerOptions: { experimentalDecorators: true } },
  });
  const modules: Readonly<Record<string, unknown>> = {
    '@nestjs/common': common,
    '@nestjs/schedule': nestSchedule,
    holdfast: { connect: () => connect(backend) },
    'holdfast/nestjs': nestjs,
  };
  const module = { exports: {} as { AppModule: common.Type } };
  const run = new Function('require', 'module', 'sendReport', code);
  run(
    (name: string) => modules[name],
    module,
    (id: unknown) => sent.push(id),
  );
  const app = await NestFactory.createApplicationContext(module.exports.AppModule, {
    logger: false,
    abortOnError: false,
  });
  apps.push(app);
  return app;
}

test("a scheduled method runs on only one instance each time it's due", async () => {
  const [first] = [await start(EXAMPLE), await start(EXAMPLE)];
  await eventually(() => sent.length >= 2, 'two runs', 20_000);
  expect(new Set(sent).size).toBe(sent.length);
  expect(sent[0]).toMatch(/^report\/\d{4}-.*Z$/);
  const client = first.get(LockClient);
  await first.close();
  await expect(client.acquire('a')).rejects.toMatchObject({ code: 'closed' });
  const before = sent.length;
  await eventually(() => sent.length > before, 'a run of the other instance', 20_000);
});

test("a shutdown signal waits for the client's running callbacks, but no longer than `drain`", async () => {
  const app = await start(EXAMPLE.replace('useFactory', "drain: '3s', useFactory"));
  const client = app.get(LockClient);
  const [begun, finished] = [new Set<string>(), new Set<string>()];
  const work =
    (name: string) =>
    async ({ signal }: { signal: AbortSignal }) => {
      begun.add(name);
      await sleep(1_500, undefined, { signal });
      finished.add(name);
    };
  client.schedule('own', { every: '1s' }, work('run'));
  await eventually(() => begun.has('run'), 'a run');
  const locked = client.withLock('a', work('lock'));
  const forgotten = await client.acquire('b');
  await (app.close as (signal: string) => Promise<void>)('SIGTERM');
  await locked;
  expect([...finished].sort()).toEqual(['lock', 'run']);
  expect(forgotten.held).toBe(false);
});

test('a provider can await its `lead` call in `onApplicationShutdown`', async () => {
  const leads = EXAMPLE.replace(
    'class Reports {',
    'class Reports {\nasync onApplicationShutdown() { await this.leading; }',
  );
  const app = await start(
    leads.replace('providers: [Reports]', "providers: [{ provide: 'reports', useClass: Reports }]"),
  );
  const election = app.get(LockClient).election('e');
  const leading = election.lead(({ signal }) => once(signal, 'abort'));
  app.get('reports').leading = leading;
  await eventually(async () => (await election.leader()) !== undefined, 'the leader');
  await (app.close as (signal: string) => Promise<void>)('SIGTERM');
  await expect(leading).resolves.toBeUndefined();
}, 10_000);

test('control: with the decorator of @nestjs/schedule, every instance executes every run', async () => {
  const theirs = EXAMPLE.replace(
    "{ Cron, HoldfastModule } from 'holdfast/nestjs'",
    "{ Cron, ScheduleModule } from '@nestjs/schedule'",
  )
    .replace(/HoldfastModule\.forRootAsync\(.*\)(?=\])/, 'ScheduleModule.forRoot()')
    .replace('run.id', 'Math.round(Date.now() / 1_000)');
  await start(theirs);
  await start(theirs);
  await eventually(() => new Set(sent).size < sent.length, 'a run that ran twice', 20_000);
});

test('a schedule without a name is rejected, and a disabled one does not run', async () => {
  expect(() => nestjs.Cron('0 3 * * *', {} as nestjs.CronOptions)).toThrow(/needs a name/);
  const app = await start(EXAMPLE.replace("name: 'report'", "name: 'report', disabled: true"));
  await runOnce(app.get(LockClient), 'other');
  expect(await listLockSchedules(app.get(LockClient))).toMatchObject([{ name: 'other' }]);
});

test('a subclass can override an inherited schedule', async () => {
  const changed = EXAMPLE.replace(
    '@Module',
    "@Injectable() class Own extends Reports {\n@Cron('0 4 * * *', { name: 'own' }) async send() {}\n}\n@Module",
  ).replace('providers: [Reports]', 'providers: [Own]');
  const app = await start(changed);
  const names = async () => (await listLockSchedules(app.get(LockClient))).map(({ name }) => name);
  await eventually(async () => (await names()).length > 0, 'the schedule');
  expect(await names()).toEqual(['own']);
});

test('rejects a request-scoped provider', async () => {
  const changed = EXAMPLE.replace('@Injectable()', '@Injectable({ scope: 2 })');
  await expect(start(changed)).rejects.toThrow(/Reports .* request-scoped/);
});

test('a module without a factory is rejected, and so is a scheduled transaction without a guard', async () => {
  expect(() => nestjs.HoldfastModule.forRootAsync({})).toThrow(/expected \{ useFactory/);
  await expect(start(EXAMPLE.replaceAll('Cron', 'DatabaseCron'))).rejects.toThrow(
    /needs a database/,
  );
});
