/** Edits a code sample, and throws unless the text to replace appears exactly once. */
export function replaceOnce(whole: string, from: string, to: string): string {
  const parts = whole.split(from);
  if (parts.length !== 2) throw new Error(`found ${parts.length - 1} times: ${from}`);
  return parts.join(to);
}
