/** The messages that the demo's processes send each other, and the state that its page shows. */

export type StoryId = 'stale-write' | 'cut-off-leader' | 'billing' | 'checkout';

/** What a worker is doing, until one of its later steps says otherwise. */
interface Activity {
  /** A worker is `stale` if it acts like the holder of a lock that it has lost. */
  readonly kind: 'holding' | 'waiting' | 'down' | 'stale' | 'idle';
  readonly label?: string;
}

/** One line of a story's log. The timeline is drawn from the steps that name a worker. */
export interface Step {
  readonly atMs: number;
  /** If the step has a `worker`, its name is the subject of this sentence. */
  readonly text: string;
  readonly worker?: string;
  readonly activity?: Activity;
  readonly isRejectedWrite?: boolean;
}

/** Something that a worker wrote, as read back from the database or the external service. */
export interface Write {
  /** What was written, such as a customer's bill. Writing one item twice is the damage. */
  readonly item: string;
  readonly worker: string;
  readonly atMs: number;
}

export interface Verdict {
  readonly outcome: 'safe' | 'damage' | 'unfinished';
  readonly headline: string;
  readonly explanation: string;
}

export interface RunState {
  readonly status: 'running' | 'waiting-for-visitor' | 'finished';
  readonly steps: readonly Step[];
  readonly writes: readonly Write[];
  /** The labels of the buttons that answer the question in the last step. */
  readonly choices: readonly string[];
  readonly verdict: Verdict | undefined;
  readonly startedAtMs: number;
  readonly updatedAtMs: number;
}

export interface StoryOutline {
  readonly id: StoryId;
  readonly title: string;
  readonly summary: string;
  /** The label of the button that starts the story. */
  readonly button: string;
  /** The label of the button that starts the same story with its protection removed. */
  readonly unprotectedButton?: string;
  /** Where the story's writes are read from. */
  readonly resource: string;
  /** The console's page for this story, as a URL fragment. */
  readonly consolePage: string;
}

export interface StoryState extends StoryOutline {
  readonly canStart: boolean;
  /** The story's latest run. */
  readonly run: RunState | undefined;
}

export interface ProcessState {
  readonly name: string;
  readonly pid: number | undefined;
  /**
   * A process is `killed` if a story did it on purpose, and `dead` if it exited for any other
   * reason.
   */
  readonly status: 'starting' | 'running' | 'frozen' | 'killed' | 'dead';
  /** The signal or exit code of a process that has exited. */
  readonly exit: string | undefined;
}

export interface LockState {
  readonly title: string;
  readonly holder: { readonly name: string; readonly token: number } | undefined;
  readonly waiters: readonly string[];
}

export interface DemoState {
  readonly stories: readonly StoryState[];
  readonly locks: readonly LockState[];
  readonly database: ProcessState;
  readonly workers: readonly ProcessState[];
}

/** What the main process tells a child process. */
export type Command =
  | { readonly type: 'sell-seat'; readonly customer: string; readonly freezes: boolean }
  /** Removes the protection that one story is about, or restores it if `story` is missing. */
  | { readonly type: 'unprotect'; readonly story?: StoryId }
  /** Cuts one worker off from the database, or reconnects it if `worker` is missing. */
  | { readonly type: 'cut-off'; readonly worker?: string };

/** What a child process tells the main process. */
export type Report =
  | { readonly type: 'running' | 'frozen' | 'sale-finished' }
  | { readonly type: 'step'; readonly story: StoryId; readonly step: Step };
