/** The text that a terminal shows when the server has started. Programs read the log instead. */
export function welcome(url: string, isAccessControlOff: boolean): string[] {
  const lines = [
    '',
    `  console   ${url}/console/`,
    `  try       etcdctl --endpoints=${url} lock orders/42`,
    '  stop      Ctrl-C',
    '',
  ];
  if (isAccessControlOff) {
    lines.push(
      '  Access control is off: every client that can reach this address may do everything.',
      '',
    );
  }
  return lines;
}
