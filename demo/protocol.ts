/** The messages that the demo's processes send each other, and the state that its panel shows. */

export type StoryId = 'stale-write' | 'crashed-worker' | 'ordering-key' | 'payment';

/** One line of a story's log. */
export interface Step {
  readonly text: string;
  readonly tone?: 'good' | 'bad';
  /** A page of the console that shows this step. */
  readonly link?: { readonly text: string; readonly href: string };
}

export interface StoryState {
  readonly id: StoryId;
  readonly title: string;
  readonly summary: string;
  /** The labels of the buttons that start the story. */
  readonly buttons: readonly string[];
  readonly status: 'idle' | 'running' | 'waiting-for-visitor';
  readonly steps: readonly Step[];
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

export interface DemoState {
  readonly stories: readonly StoryState[];
  readonly database: ProcessState;
  readonly workers: readonly ProcessState[];
}

/** Asks a worker to book a seat. */
export interface Booking {
  readonly seat: number;
  readonly order: string;
  /** Whether the worker freezes between checking the seat and selling it. */
  readonly freezes: boolean;
  readonly isFenced: boolean;
}

/** What a child process tells the main process. */
export type Report =
  | { readonly type: 'running' | 'frozen' | 'booking-finished' }
  | { readonly type: 'step'; readonly story: StoryId; readonly step: Step };
