/**
 * Tests the shortcut that `withFence` takes when a lock already has a high-water mark and nobody else is using it. Each
 * case changes one thing between two uses of the lock, and expects the same result as the full token check, which
 * `fence(grant, { tx })` always runs.
 */
import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres, usePostgres } from '#support/postgres-backend.ts';
import type { Grant } from '../../client/grant.ts';
import { createHoldfast, type Holdfast, protectTable } from './index.ts';

interface Scene {
  readonly pool: pg.Pool;
  readonly holdfast: Holdfast<pg.PoolClient>;
  readonly grant: Grant;
  readonly lock: string;
}

const CHANGES: Record<string, [expected: string, change: (scene: Scene) => Promise<unknown>]> = {
  nothing: ['accepted', async () => {}],
  'a newer holder has written': [
    'stale-token',
    (scene) =>
      changeMark(scene, `mark = ${scene.grant.token + 1}, writer = ${scene.grant.token + 1}`),
  ],
  'another session has used the token': [
    'stale-token',
    (scene) => changeMark(scene, `mark = ${scene.grant.token}, session = 'other'`),
  ],
  'a newer holder has read': [
    'stale-token',
    ({ pool, lock, grant }) =>
      pool.query("insert into holdfast_guard.reader values ($1, $2, 'other', now())", [
        lock,
        grant.token + 1,
      ]),
  ],
  'the lock was released': ['stale-token', ({ grant }) => grant.release()],
  'the mark was pruned': [
    'token-too-old',
    async (scene) => {
      await changeMark(scene, `mark = ${scene.grant.token}`);
      await scene.pool.query('select holdfast_guard.prune(0, $1)', [scene.grant.token]);
    },
  ],
  'the namespace was pinned to another backend': [
    'backend-mismatch',
    ({ pool }) => pool.query("update holdfast_guard.namespace_backend set backend_id = 'other'"),
  ],
};

function changeMark({ pool, lock }: Scene, assignments: string): Promise<unknown> {
  return pool.query(`update holdfast_guard.mark set ${assignments} where resource = $1`, [lock]);
}

describe.skipIf(!hasPostgres).each(['the same grant', 'a newer grant'])(
  'a second write with %s',
  (which) => {
    const { servers } = usePostgres();
    let databases = 0;

    /** Writes once, and returns the grant for the second write. */
    async function useOnce(): Promise<Scene> {
      const database = `repeated_${++databases}`;
      await servers.direct.psql(`create database ${database}`);
      const pool = openPool(servers.direct.url.replace(/\/postgres$/, `/${database}`));
      const holdfast = await createHoldfast(pool, { log: () => {} });
      onTestFinished(() => holdfast.close().then(() => pool.end()));
      let grant = await holdfast.locks.acquire('poller');
      await holdfast.withFence(grant, () => {});
      if (which === 'a newer grant') {
        await grant.release();
        grant = await holdfast.locks.acquire('poller');
      }
      return { pool, holdfast, grant, lock: 'poller' };
    }

    /** Without the functions of the full check, only the shortcut can accept a token. */
    const disableFullCheck = (pool: pg.Pool) =>
      pool.query('alter function holdfast_guard.begin_fenced rename to disabled');

    it.each(Object.entries(CHANGES))(
      'gets the same result from the fast path as from the full token check after %s',
      async (_, [expected, change]) => {
        const scene = await useOnce();
        const { pool, holdfast, lock } = scene;
        // A serialized grant doesn't notice that it was released, so the database has to decide.
        const grant = String(scene.grant);
        await change(scene);
        const toResult = (call: Promise<unknown>) =>
          call.then(
            () => 'accepted',
            ({ code }) => code,
          );
        const shortcut = await toResult(holdfast.withFence(grant, () => {}, { lock }));
        const tx = await pool.connect();
        await tx.query('begin');
        const full = await toResult(holdfast.fence(grant, { tx, lock }));
        await tx.query('rollback').finally(() => tx.release());
        expect({ shortcut, full }).toEqual({ shortcut: expected, full: expected });
      },
    );

    it('can write to a protected table through the fast path, which skips the full token check', async () => {
      const { pool, holdfast, grant } = await useOnce();
      await pool.query('create table polls (id int)');
      await protectTable(pool, 'polls', { lock: 'poller' });
      await pool.query("update holdfast_guard.mark set at = '2020-01-01'");
      await disableFullCheck(pool);
      await holdfast.withFence(grant, (tx) => tx.query('insert into polls values (1)'));
      const { rows } = await pool.query(
        "select at > '2021-01-01' as is_new from holdfast_guard.mark",
      );
      expect(rows).toEqual([{ is_new: true }]);
    });

    it('records its token and session in the high-water mark through the fast path', async () => {
      const scene = await useOnce();
      const { pool, holdfast, grant } = scene;
      if (which === 'a newer grant') await changeMark(scene, "session = 'other'");
      await disableFullCheck(pool);
      await holdfast.withFence(grant, () => {});
      const { rows } = await pool.query(
        'select mark::float8, writer::float8, session from holdfast_guard.mark',
      );
      expect(rows).toEqual([{ mark: grant.token, writer: grant.token, session: grant.sessionId }]);
    });

    it("replaces an older follower, which the fast path can't do", async () => {
      const { pool, holdfast, grant, lock } = await useOnce();
      await pool.query('insert into holdfast_guard.follower values ($1, $2, $1, null, false)', [
        lock,
        grant.token - 1,
      ]);
      await holdfast.withFence(grant, () => {});
      expect((await pool.query('select from holdfast_guard.follower')).rowCount).toBe(0);
    });

    it('makes a permanent high-water mark an ordinary one, as the full token check does', async () => {
      const scene = await useOnce();
      await changeMark(scene, 'is_permanent = true');
      await scene.holdfast.withFence(scene.grant, () => {});
      const { rows } = await scene.pool.query('select is_permanent from holdfast_guard.mark');
      expect(rows).toEqual([{ is_permanent: false }]);
    });

    it("waits for a locked mark for `waitTimeout`, and restores the session's `lock_timeout` afterward", async () => {
      const { pool, holdfast, grant } = await useOnce();
      // Like `prune`, this locks the mark's row without taking its advisory lock.
      const pruner = await pool.connect();
      await pruner.query('begin; select from holdfast_guard.mark for update');
      pool.on('acquire', (client) => void client.query("set lock_timeout = '50ms'"));
      const committing = pruner
        .query('select pg_sleep(0.5); commit')
        .finally(() => pruner.release());
      const write = holdfast.withFence(grant, (tx) => tx.query('show lock_timeout'), {
        waitTimeout: '1m',
      });
      const [{ rows }] = await Promise.all([write, committing]);
      expect(rows).toEqual([{ lock_timeout: '50ms' }]);
    });

    it('fails with the retryable error `unavailable` while the database is read-only', async () => {
      const { pool, holdfast, grant } = await useOnce();
      pool.on('acquire', (client) => void client.query('set default_transaction_read_only = on'));
      for (const call of [() => holdfast.withFence(grant, () => {}), () => holdfast.fence(grant)])
        await expect(call()).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    });

    it('is evicted by a newer holder while its transaction is open', async () => {
      const { holdfast, grant, lock } = await useOnce();
      const hang = async (tx: pg.PoolClient) => {
        await grant.release();
        await holdfast.outside(() => holdfast.locks.withLock(lock, (next) => holdfast.fence(next)));
        await tx.query('select 1');
      };
      const old = holdfast.withFence(String(grant), hang, { lock });
      await expect(old).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    });
  },
);
