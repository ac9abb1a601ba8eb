/** `holdfast era`: shows the era of an authority, or raises it. */
import { parseArgs } from 'node:util';
import { invalidArgument } from '../../model/errors.ts';
import { openClient, openToRead, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';

export const command: Command = {
  about: 'show or raise the era of the tokens',
  usage: `holdfast era: show or raise the era of the tokens

  holdfast era
  holdfast era --raise

The era is the upper part of each fencing token. Raise it after an etcd or PostgreSQL was restored from a
backup, or failed over to a replica that had not received every change: guards then accept new grants again.
A directory needs this only if it was copied back by hand. Make a new backup afterwards: older ones do
not know the new era.

  --raise                raise the era by one. All locks end, and their holders acquire them again.
  --json                 for programs
${URL_USAGE}`,
  async run(args) {
    const boolean = { type: 'boolean', default: false } as const;
    const options = { ...URL_OPTION, raise: boolean, json: boolean };
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    if (positionals.length > 0) {
      const text = `unexpected ${JSON.stringify(positionals[0])}; did you mean --raise?`;
      throw invalidArgument(text);
    }
    await using hf = await (values.raise ? openClient : openToRead)(values);
    const { header } = await hf.engine.status();
    const { era } = values.raise ? await hf.engine.raiseEra(header.era + 1) : header;
    console.log(values.json ? JSON.stringify({ era }) : String(era));
    return 0;
  },
};
