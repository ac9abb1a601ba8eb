/** The result of one `holdfast doctor` check. */
export interface Finding {
  readonly check: string;
  /**
   * A `fault` means that locks or guards don't work, or that something needs manual intervention.
   */
  readonly state: 'ok' | 'warning' | 'fault';
  readonly text: string;
  /** How to fix the problem, if there is one. */
  readonly advice?: string;
  /** Suggested shell commands, all of which are safe to run. */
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

/** A backend warning's first sentence states the problem, and the rest is advice. */
export function toFinding(check: string, risk: string): Finding {
  const [text = '', ...advice] = risk.split('. ');
  return warning(check, text, advice.join('. '));
}
