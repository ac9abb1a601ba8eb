import { programName } from 'holdfast/internal';

/** The text that a terminal shows when the server has started. Programs read the log instead. */
export function welcome(url: string, isAccessControlOff: boolean): string[] {
  const lines = [
    '',
    `  console   ${url}/console/`,
    `  try       ${programName()} run --url ${url.replace('http', 'etcd')} orders/42 -- sleep 60`,
    '  stop      Ctrl-C',
    '',
  ];
  if (isAccessControlOff) {
    lines.push(
      '  Access control is off, so any client that can reach this address has full access.',
      '',
    );
  }
  return lines;
}
