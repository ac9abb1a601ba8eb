/**
 * Runs the tutorials on emulated managed PostgreSQL and Redis services. Each tutorial pauses a
 * holder, whose write must be rejected. On PostgreSQL, it runs again with leases instead of
 * transaction locks. An unsupported platform must fail at startup and explain the fix. The PGlite
 * test runs exactly as documented.
 *
 * The control is the tutorial without its guard, on the same platform. `--only TEXT` selects
 * platforms whose names contain the text.
 */
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { replaceOnce } from '#support/replace-once.ts';
import { emulate, POSTGRES_PLATFORMS } from '#support/servers/postgres-platforms.ts';
import { REDIS_PLATFORMS } from '#support/servers/redis-platforms.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { pack } from '../../../scripts/packed.mjs';
import { followTutorial } from '../as-documented/tutorials/reader.ts';
import { CONTROLS } from '../as-documented/tutorials.ts';

interface Platform {
  readonly name: string;
  readonly tutorial: 'start/postgres' | 'start/redis';
  readonly refusal?: RegExp | undefined;
  start(): Promise<{ readonly url: string } & AsyncDisposable>;
}

const PLATFORMS: readonly Platform[] = [
  ...Object.entries(POSTGRES_PLATFORMS).map(
    ([name, one]): Platform => ({
      name,
      tutorial: 'start/postgres',
      refusal: one.refusal,
      start: () => emulate(one),
    }),
  ),
  ...REDIS_PLATFORMS.map((one): Platform => ({ ...one, tutorial: 'start/redis' })),
];

export const experiment: Experiment = {
  about:
    'stale writes are rejected on emulated Neon, Supabase, RDS, Redis Cloud, and other platforms',
  needs: { initdb: 'postgresql', pgbouncer: 'pgbouncer', 'redis-server': 'redis-server' },
  async run(context) {
    await pack();
    const isChosen = (name: string): boolean => name.includes(String(context.options.only ?? ''));
    const results: Record<string, boolean> = {};
    const control: Record<string, boolean> = {};
    const record = (name: string, fault: string | undefined): void => {
      results[name] = fault === undefined;
      context.log(`${name}: ${fault === undefined ? 'yes' : `FAILED\n${fault}`}`);
    };
    for (const platform of PLATFORMS.filter(({ name }) => isChosen(name))) {
      const { name, tutorial, refusal } = platform;
      const page = readFileSync(`docs/${tutorial}.md`, 'utf8');
      const run = (text: string) => follow(context, text, platform);
      if (refusal) {
        // Remove the tutorial's pipe, which would hide the exit code and therefore the error.
        const error = (await run(page.replace(' | sort', '; wait'))) ?? 'it has worked';
        record(`${name} is refused with the remedy`, refusal.test(error) ? undefined : error);
        continue;
      }
      const { from, to, harm } = CONTROLS[tutorial];
      await Promise.all([
        run(page).then((fault) => record(`${name} runs the tutorial`, fault)),
        tutorial === 'start/postgres' &&
          run(withLeases(page)).then((fault) => record(`${name} runs it with leases`, fault)),
        run(replaceOnce(page, from, to)).then((damage = '') => {
          control[name] = harm.test(damage);
          context.log(`${name}, control: ${damage.replaceAll('\n', '; ')}`);
        }),
      ]);
    }
    if (isChosen('PGlite')) {
      const [, section] = readFileSync('docs/production/platforms.md', 'utf8').split(
        '## Tests with PGlite',
      );
      record('PGlite runs the test of the page', await follow(context, section!));
    }
    const broke = Object.values(control).every(Boolean);
    const held = Object.values(results);
    return {
      ok: broke && held.length > 0 && held.every(Boolean),
      results,
      control: { broke, ...control },
    };
  },
};

/**
 * Changes the tutorial to use leases, by passing a `ttl` to `withLock`. It also sets a long
 * `idleTimeout`, so that the successor has to abort the paused transaction itself.
 */
function withLeases(page: string): string {
  const changes = [
    ["return 'booked';\n  }", "return 'booked';\n  }, { ttl: '10s' }"],
    ['createHoldfast(orm)', "createHoldfast(orm, { idleTimeout: '10m' })"],
  ] as const;
  const [locking] = page.split('## Run a scheduled task exactly once');
  return changes.reduce((text, [from, to]) => replaceOnce(text, from, to), locking!);
}

/**
 * Follows a page in a new folder, with a new server. Returns the first error or unexpected output,
 * if any.
 */
async function follow(
  { scratch }: Context,
  page: string,
  platform?: Platform,
): Promise<string | undefined> {
  await using server = await platform?.start();
  const env = { ...process.env, DATABASE_URL: server?.url, REDIS_URL: server?.url };
  const folder = mkdtempSync(join(scratch, 'platform-'));
  return await followTutorial(page, { folder, env, usesRegistry: false }).catch(String);
}
