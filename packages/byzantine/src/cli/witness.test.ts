/** Tests the usage errors of the `holdfast witness` commands. */

import { expect, test } from 'vitest';
import { failed, runCommand } from '#support/commands.ts';
import { EXIT } from '../../../holdfast/src/cli/exit-codes.ts';
import { command } from './witness.ts';

test.each([
  ['trial a b', 'Too many arguments'],
  ['run a', "Required option '--policy <file>'"],
  ['run a b --policy c --share d', '--share once for each directory'],
  ['deal a', "Required option '--save <dir>'"],
  ['deal a b --save c', 'Too many arguments'],
])('holdfast witness %s is rejected with "%s"', async (line, text) => {
  expect(await runCommand(command, line.split(' '))).toEqual(failed(EXIT.usage, text));
});
