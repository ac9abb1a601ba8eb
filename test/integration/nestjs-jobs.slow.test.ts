/** Runs the jobs from docs/guides/frameworks.md in a separate NestJS process with TypeORM. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { transformSync } from 'esbuild';
import { describe, expect, type TestContext, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const EXAMPLE = /\/\/ shop\.ts\n(.*?)```/s.exec(
  readFileSync('docs/guides/frameworks.md', 'utf8'),
)![1]!;

/**
 * A test application. It closes its pool in the same hook as `@nestjs/typeorm` does. Its payment
 * provider only responds after SIGTERM, and doesn't support idempotency keys.
 */
const MAIN = `
  import { once } from 'node:events';
  import { setTimeout as sleep } from 'node:timers/promises';
  import { NestFactory } from '@nestjs/core';
  const terminated = once(process, 'SIGTERM');
  async function charge(order) {
    console.log('charges', order);
    await terminated;
    return await sleep(500, 'paid');
  }
  const source = await new DataSource({ type: 'postgres', url: process.env.DATABASE_URL }).initialize();
  const orm = { module: class Orm {}, global: true, providers: [{ provide: DataSource, useValue: source }], exports: [DataSource] };
  @Module({ imports: [orm, ShopModule] })
  class Root {
    async onApplicationShutdown() {
      await app.get(Shop).checkOut('last-request');
      await source.destroy();
    }
  }
  const app = await NestFactory.createApplicationContext(Root, { logger: false, abortOnError: false });
  app.enableShutdownHooks();
  await app.get(Shop).checkOut('first');`;

async function start(example: string, { onTestFinished }: TestContext) {
  const server = await startPostgres();
  onTestFinished(() => server.stop());
  const ask = async (sql: string) => (await server.psql(sql)).stdout;
  await ask('create table payments (id text); create table carts as select 1');
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  const { code } = transformSync(example + MAIN, { loader: 'ts', tsconfigRaw });
  const child = spawn(process.execPath, [...SOURCE_FLAGS, '--input-type=module', '--eval', code], {
    env: { ...process.env, DATABASE_URL: server.url },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  expect(String(await once(child.stdout, 'data'))).toBe('charges first\n');
  async function terminate(): Promise<void> {
    child.kill('SIGTERM');
    await once(child, 'exit');
  }
  return { ask, terminate };
}

describe
  .skipIf(!installed(...postgresCommands))
  .concurrent('NestJS with a guard and no client', () => {
    const JOBS =
      "select id, state, failures + crashes from holdfast_guard.jobs where name = 'payment' order by id";

    test('on SIGTERM, finishes a running effect before the pool closes', async (context) => {
      const { ask, terminate } = await start(EXAMPLE.replace('0 3 * * *', '* * * * * *'), context);
      await eventually(async () => (await ask('select count(*) from carts')) === '0', 'a run');
      await terminate();
      expect(await ask(JOBS)).toBe('first|completed|0\nlast-request|waiting|0');
      expect(await ask('select id from payments')).toBe('paid');
      expect(await ask("select to_regnamespace('holdfast')")).toBe('');
    });

    test("saves an effect's response even if it arrives after the drain timeout", async (context) => {
      const { ask, terminate } = await start(
        EXAMPLE.replace('database:', 'drain: 0, database:'),
        context,
      );
      await terminate();
      expect(await ask(JOBS)).toBe('first|waiting|0\nlast-request|waiting|0');
      expect(await ask('select state from holdfast_guard.effects')).toBe('responded');
    });

    test('control: without the drain, the payment is not stored', async (context) => {
      const { ask, terminate } = await start(
        `${EXAMPLE}\nHoldfastModule.prototype.beforeApplicationShutdown = () => {};`,
        context,
      );
      await terminate();
      expect(await ask('select id from payments')).toBe('');
    });
  });
