/** Tests the events that a group yields when it has to reload its members. */
import { expect, it } from 'vitest';
import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../client.ts';

it("a slow reader of a group's events catches up on the membership changes that it missed", async () => {
  await using backend = openMemoryBackend();
  await using members = await connect(backend);
  await using reader = await connect(backend);
  const join = (value: string) => members.group('g').join({ value });
  const [, leaving, changing] = [await join('stays'), await join('leaves'), await join('old')];
  const events = reader.group('g').events();
  const next = async (count: number): Promise<string[]> => {
    const seen: string[] = [];
    while (seen.length < count) {
      const { type, member } = (await events.next()).value!;
      seen.push(`${type} ${member.value}`);
    }
    return seen.sort();
  };
  expect(await next(3)).toEqual(['joined leaves', 'joined old', 'joined stays']);

  await leaving.leave();
  await changing.update('new');
  await join('comes');
  expect(await next(3)).toEqual(['changed new', 'joined comes', 'left leaves']);
  await join('last');
  expect(await next(1)).toEqual(['joined last']);
  await events.return();
});
