/** What the user types to run the command line, for suggestions. A clone has no `holdfast`, so `npm start` sets the variable. */
export function programName(): string {
  return process.env.HOLDFAST_PROGRAM ?? 'holdfast';
}
