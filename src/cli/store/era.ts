import { openClient, openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { JSON_OPTION, URL_OPTION } from '../options.ts';

export const command = new Command('era')
  .description(`show or raise the era of the tokens

  holdfast era
  holdfast era --raise

The era is the upper part of each fencing token. Raise it after an etcd or PostgreSQL was restored from a
backup, or failed over to a replica that had not received every change: guards then accept new grants again.
A directory needs this only if it was copied back by hand. Make a new backup afterwards: older ones do
not know the new era.`)
  .option('--raise', 'raise the era by one. All locks end, and their holders acquire them again')
  .option(...JSON_OPTION)
  .option(...URL_OPTION)
  .handle(async (values) => {
    await using hf = await (values.raise ? openClient : openToRead)(values);
    const { header } = await hf.engine.status();
    const { era } = values.raise ? await hf.engine.raiseEra(header.era + 1) : header;
    console.log(values.json ? JSON.stringify({ era }) : String(era));
    return 0;
  });
