/** A table that scrolls sideways on narrow screens. Each row's first cell is its header. */
import type { ComponentChildren, JSX } from 'preact';

export function Table(props: {
  readonly label: string;
  readonly head: readonly string[];
  readonly rows: readonly (readonly [name: string, ...cells: readonly ComponentChildren[]])[];
}): JSX.Element {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users need to scroll the table
    <section class="wide-table" aria-label={props.label} tabIndex={0}>
      <table>
        <tr>
          {props.head.map((title) => (
            <th key={title} scope="col">
              {title}
            </th>
          ))}
        </tr>
        {props.rows.map(([name, ...cells], i) => (
          <tr key={`${name} ${i}`}>
            <th scope="row">{name}</th>
            {cells.map((cell, column) => (
              <td key={props.head[column + 1]}>{cell}</td>
            ))}
          </tr>
        ))}
      </table>
    </section>
  );
}
