/** Tests how the job commands open their database. */

import { expect, test } from 'vitest';
import { CommandDatabase } from './database.ts';

test('closing a database while its driver is loading prevents it from connecting', async () => {
  const database = new CommandDatabase('postgres://app@127.0.0.1:1/shop', '');
  const opening = expect(database.open()).rejects.toMatchObject({ code: 'closed' });
  await Promise.all([database.close(), opening]);
});
