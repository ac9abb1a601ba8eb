/** A sample program that gets copied into a project with the package tarball installed. */
import { readFile, writeFile } from 'node:fs/promises';
import { connect, HoldfastError } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';
import { createHoldfast } from 'holdfast/postgres';
import postgres from 'postgres';

export async function tryGuards() {
  const { FOLDER, DATABASE_URL } = process.env;
  return { files: await tryFiles(FOLDER), postgres: await tryPostgres(DATABASE_URL) };
}

async function tryFiles(folder) {
  const locks = await connect(`${folder}/locks`);
  const guard = await guardFiles(`${folder}/data`, { locks, lock: 'seat' });
  return await writeLate(locks, guard, {
    write: (dir, owner) => dir.write('seat', owner),
    read: () => readFile(`${folder}/data/seat`, 'utf8'),
    unguarded: { write: (name, owner) => writeFile(`${folder}/data/${name}`, owner) },
  });
}

async function tryPostgres(url) {
  const locks = await connect(url);
  const sql = postgres(url, { onnotice: () => {} });
  await sql`create table seat as select '' as owner`;
  return await writeLate(locks, await createHoldfast(sql, { locks }), {
    write: (tx, owner) => tx`update seat set owner = ${owner}`,
    read: async () => (await sql`select owner from seat`)[0].owner,
    unguarded: sql,
  }).finally(() => sql.end());
}

/**
 * Two holders write in turn, and then the first one makes a stale write. It tries through the guard
 * first, and then without it as the control.
 */
async function writeLate(locks, guard, { write, read, unguarded }) {
  // A serialized grant can't tell that its lock was released, so only the resource can reject it.
  const stale = await locks.withLock('seat', async (grant) => {
    await guard.withFence(grant, (handle) => write(handle, 'first'));
    return String(grant);
  });
  await guard.withLock('seat', (handle) => write(handle, 'second'));
  const late = await guard
    .withFence(stale, (handle) => write(handle, 'late'), { lock: 'seat' })
    .then(
      () => 'accepted',
      (error) => (HoldfastError.is(error) ? error.code : String(error)),
    );
  const guarded = await read();
  await write(unguarded, 'late');
  const control = await read();
  await guard.close();
  await locks.close();
  return { late, guarded, control };
}
