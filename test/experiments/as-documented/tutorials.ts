/**
 * Runs each tutorial's code blocks against the package tarball and real servers, and compares the
 * output with the page. The control makes one change to the page, which must cause the failure that
 * the page warns about.
 *
 * Select pages with `--only redis,redlock`. With `--long`, their `npm install` commands run for
 * real.
 */
import { mkdtempSync, readFileSync } from 'node:fs';
import { basename, delimiter, dirname, join } from 'node:path';
import { replaceOnce } from '#support/replace-once.ts';
import { startKubernetes } from '#support/servers/kubernetes.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { locate } from '../../../scripts/packages.mjs';
import { pack } from '../../../scripts/packed.mjs';
import { followTutorial } from './tutorials/reader.ts';

const UNGUARDED_WRITE = "await (await import('node:fs/promises')).writeFile('data/";

export const CONTROLS = {
  'start/one-machine': {
    from: "});\n    await dir.write('",
    to: `});\n    ${UNGUARDED_WRITE}`,
    harm: /^balance 40.*\n31$/s,
  },
  'start/postgres': {
    from: 'await createHoldfast(orm)',
    to: `await (await import('holdfast')).connect(pool).then((locks) => ({
      withLock: async (name, work) => { await locks.acquire(name); return work(orm); },
      close: () => locks.close(),
    }))`,
    harm: /^seat 8: booked\nseat 8: booked$/,
  },
  'start/redis': {
    from: "redis.run([['SET', 'tutorial:balance', balance]])",
    to: "client.set('tutorial:balance', balance)",
    harm: /^balance 40.*\n31$/s,
  },
  'start/kubernetes': {
    from: "await dir.write('",
    to: UNGUARDED_WRITE,
    harm: /wrote invoice 3\nwrote invoice 3/,
  },
  'from/redlock': { from: 'changeOver: true', to: 'changeOver: false', harm: /^\d\d$/ },
};

export const experiment: Experiment = {
  about: 'the tutorials work as written, using the package tarball and real servers',
  needs: {
    initdb: 'postgresql',
    'redis-server': 'redis-server',
    'kube-apiserver': 'conda-forge:kubernetes-server',
    etcd: 'etcd-server',
    kubectl: 'conda-forge:kubernetes-client',
  },
  async run(context) {
    const { only } = context.options;
    await pack();
    const results: Record<string, boolean> = {};
    const control: Record<string, boolean> = {};
    for (const [name, { from, to, harm }] of Object.entries(CONTROLS)) {
      if (only && !String(only).split(',').includes(basename(name))) continue;
      const page = readFileSync(`docs/${name}.md`, 'utf8');
      const [difference, damage = ''] = await Promise.all(
        [page, replaceOnce(page, from, to)].map((text) => follow(context, text).catch(String)),
      );
      context.log(`${name}: ${difference === undefined ? 'as written' : `FAILED\n${difference}`}`);
      context.log(`  control: ${damage.replaceAll('\n', '; ')}`);
      results[name] = difference === undefined;
      control[name] = harm.test(damage);
    }
    const broke = Object.keys(control).length > 0 && Object.values(control).every(Boolean);
    const ok = broke && Object.values(results).every(Boolean);
    return { ok, results, control: { broke, ...control } };
  },
};

/** In a new folder, with new servers. */
async function follow({ scratch, long }: Context, page: string): Promise<string | undefined> {
  await using postgres = page.includes('export DATABASE_URL') ? await startPostgres() : undefined;
  await using redis = page.includes('export REDIS_URL') ? await startRedis() : undefined;
  const cluster = page.includes('kubectl') ? await startKubernetes() : undefined;
  const env = {
    ...process.env,
    PATH: `${process.env.PATH}${delimiter}${dirname(locate('kubectl')!)}`,
    // Most URLs have a password, which the command refuses in an argument. This server ignores it.
    DATABASE_URL: postgres?.url.replace('@', ':secret@'),
    REDIS_URL: redis?.url,
    KUBECONFIG: cluster?.writeAdminConfig(),
    KUBECACHEDIR: join(scratch, 'kubectl'),
  };
  const folder = mkdtempSync(join(scratch, 'tutorial-'));
  return await followTutorial(page, { folder, env, usesRegistry: long }).finally(() =>
    cluster?.stop(),
  );
}
