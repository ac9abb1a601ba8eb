/** What a check of `holdfast doctor` has found. */
export interface Finding {
  readonly check: string;
  /** With a `fault`, locks or guards do not work, or something needs a person. */
  readonly state: 'ok' | 'warning' | 'fault';
  readonly text: string;
  /** What to do. Absent if all is well. */
  readonly advice?: string;
  /** Lines for the shell that are safe to run. */
  readonly commands?: readonly string[];
}

export function ok(check: string, text: string): Finding {
  return { check, state: 'ok', text };
}

export function warning(check: string, text: string, advice: string): Finding {
  return { check, state: 'warning', text, advice };
}

export function fault(check: string, text: string, advice: string): Finding {
  return { check, state: 'fault', text, advice };
}
