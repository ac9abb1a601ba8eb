/** Makes fencing tokens easy to compare, in the console and in the demo. */
import type { JSX } from 'preact';
import { TOKEN_PATTERN } from './token-digits.ts';

/**
 * Shows a token, or a sentence that mentions tokens, and emphasizes the digits that differ. It adds
 * no characters, so you can still copy a token or search for it.
 */
export function Tokens(props: {
  readonly text: string | number;
  /** The result of `countSharedDigits` for all of the tokens that are being compared. */
  readonly shared: number | undefined;
  /** Use `tspan` inside an SVG. */
  readonly tag?: 'span' | 'tspan';
}): JSX.Element {
  const { text, shared, tag: Tag = 'span' } = props;
  const emphasize = (token: string) => (
    <Tag class="token">
      {token.slice(0, shared)}
      <Tag class="differing">{token.slice(shared)}</Tag>
    </Tag>
  );
  // Splitting on a capture group puts the tokens at the odd indexes.
  const parts = String(text).split(TOKEN_PATTERN);
  return <>{parts.map((part, at) => (at % 2 && shared !== undefined ? emphasize(part) : part))}</>;
}
