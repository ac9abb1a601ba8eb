/** Loads `holdfast witness` from the optional package `@holdfast/byzantine`. */
import { errorMessage } from '../model/errors.ts';
import { importPeer } from '../peer.ts';
import { Command } from './command.ts';

const PACKAGE = '@holdfast/byzantine';

/** What the package exports as `commandLine`. */
export interface CommandLine {
  loadWitness(): Promise<{ readonly command: Command }>;
}

/** If the package is missing, returns a placeholder that says what to install, so that help and completion still work. */
export async function loadWitness(): Promise<{ readonly command: Command }> {
  return await importPeer<{ commandLine: CommandLine }>(PACKAGE, 'this command').then(
    ({ commandLine }) => commandLine.loadWitness(),
    (error: unknown) => ({
      command: new Command('witness')
        .description(`Requires the package ${PACKAGE}\n\n${errorMessage(error)}`)
        .allowUnknownOption()
        .allowExcessArguments()
        .handle(() => Promise.reject(error)),
    }),
  );
}
