/**
 * Types for the programs behind `npm run prove` and `npm run bench`. Each program is a file that
 * exports `experiment` and lives in a folder listed in catalog.ts.
 */
export interface Context {
  /** Whether to run the long version. The short version takes a few minutes at most. */
  readonly long: boolean;
  /** Additional command-line options. For example, `--guard redis` becomes `{ guard: 'redis' }`. */
  readonly options: Readonly<Record<string, string | true>>;
  /** A fresh directory that's removed after the run. */
  readonly scratch: string;
  /** The random seed. It's printed so that you can rerun with `--seed`. */
  readonly seed: number;
  /** Prints a progress message. */
  log(line: string): void;
  /** Registers a cleanup function. Cleanups run in reverse order, even after a failure. */
  cleanup(undo: () => unknown): void;
}

export type Results = Readonly<Record<string, number | string | boolean>>;

export interface Report {
  readonly ok: boolean;
  /**
   * Whether speed and score targets were met. They depend on the machine or on chance, so a miss
   * doesn't fail `--all`.
   */
  readonly meetsTargets?: boolean;
  readonly results: Results;
  /**
   * Results of the control run, which removes the protection and must fail. `ok` requires `broke`
   * to be true.
   */
  readonly control: Results;
}

export interface Experiment {
  /** A one-line description, shown by `--list`. */
  readonly about: string;
  /** Maps each required command to the Debian package that provides it. */
  readonly needs?: Readonly<Record<string, string>>;
  run(context: Context): Promise<Report>;
}
