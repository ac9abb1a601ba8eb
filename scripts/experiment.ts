/**
 * The interface of the programs that `npm run prove` and `npm run bench` run. Each is a file that exports
 * `experiment`, in one of the folders of catalog.ts.
 */
export interface Context {
  /** Selects the long form. The short form takes a few minutes at most. */
  readonly long: boolean;
  /** Further options of the command line: `--guard redis` is `{ guard: 'redis' }`. */
  readonly options: Readonly<Record<string, string | true>>;
  /** A fresh directory, removed afterwards. */
  readonly scratch: string;
  /** The seed for random choices. It is printed; `--seed` repeats a run. */
  readonly seed: number;
  /** Prints a line for the reader. */
  log(line: string): void;
  /**
   * Registers a function that runs at the end, even after a failure. The last one registered runs
   * first.
   */
  cleanup(undo: () => unknown): void;
}

export type Results = Readonly<Record<string, number | string | boolean>>;

export interface Report {
  readonly ok: boolean;
  /** Whether speeds and scores are as wanted. They depend on the machine or on chance, so `--all` only reports them. */
  readonly meetsTargets?: boolean;
  readonly results: Results;
  /** The same without our part, where the failure must occur. `broke` must be true for `ok`. */
  readonly control: Results;
}

export interface Experiment {
  /** The file in `bench/results/` for `--save`, without `.json`. Default: the benchmark's name. */
  readonly savedAs?: string;
  /** One line for `--list`. */
  readonly about: string;
  /** The required Debian packages: command to look for → package that contains it. */
  readonly needs?: Readonly<Record<string, string>>;
  run(context: Context): Promise<Report>;
}

/**
 * What `npm run example -- NAME` does with `examples/NAME/`: a file in `test/experiments/as-documented/examples/` that exports `story`.
 * It reports events through `context.log`. What it measures with the guard (`results`) and without it
 * (`control`) are printed side by side, under the same names.
 */
export interface Story extends Experiment {
  /** The names of the two columns. @default ['with the guard', 'without'] */
  readonly columns?: readonly [results: string, control: string];
}
