/** Process warnings, for code that doesn't have access to a logger. */
const emitted = new Set<string>();

/** Emits each distinct warning once per process. `node --disable-warning=CODE` suppresses it. */
export function warnOnce(code: string, text: string): void {
  if (emitted.has(text)) return;
  emitted.add(text);
  process.emitWarning(text, { type: 'HoldfastWarning', code });
}
