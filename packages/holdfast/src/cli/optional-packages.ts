/** Loads the commands that Holdfast's optional packages provide. Each of those packages exports a `commandLine`. */
import { errorMessage } from '../model/errors.ts';
import { importPeer } from '../peer.ts';
import { Command } from './command.ts';

/** The commands in each optional package. */
interface CommandNames {
  '@holdfast/byzantine': 'witness';
  '@holdfast/etcd': 'run' | 'user' | 'role' | 'tenant';
}

export interface CommandLine<Package extends keyof CommandNames> {
  readonly commands: Record<CommandNames[Package], () => Promise<{ readonly command: Command }>>;
}

/** If the package is missing, returns a placeholder that says what to install, so that help and completion still work. */
export async function loadCommand<Package extends keyof CommandNames>(
  from: Package,
  name: CommandNames[Package],
): Promise<{ readonly command: Command }> {
  return await importPeer<{ commandLine: CommandLine<Package> }>(from, 'this command').then(
    ({ commandLine }) => commandLine.commands[name](),
    (error: unknown) => ({
      command: new Command(name)
        .description(`Requires the package ${from}\n\n${errorMessage(error)}`)
        .allowUnknownOption()
        .allowExcessArguments()
        .handle(() => Promise.reject(error)),
    }),
  );
}
