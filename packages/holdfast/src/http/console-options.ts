/** The console's options. They're separate from its handler, so that they can be checked before the handler is loaded. */
import { invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { checkMount, MOUNT_OPTIONS, type MountOptions } from './mount.ts';

/** @beta */
export interface ConsoleOptions extends MountOptions {
  /**
   * Whether a request can force-release locks, control schedules and jobs, resolve effects, and
   * view payloads and responses. Defaults to `false`.
   */
  readonly allowActions?: boolean | ((request: Request) => boolean | Promise<boolean>) | undefined;
  /**
   * A label to show on every page, such as `shop, production`. Defaults to the names of the stores.
   */
  readonly label?: string | undefined;
}

/** Throws `invalid-argument` if the options are invalid. */
export function checkConsoleOptions(options: ConsoleOptions): void {
  checkMount('consoleHandler', options);
  checkOptions(options, { ...MOUNT_OPTIONS, allowActions: true, label: 'string' });
  if (!['boolean', 'function', 'undefined'].includes(typeof options.allowActions))
    throw invalidArgument('`allowActions` must be a boolean or a function.');
}
