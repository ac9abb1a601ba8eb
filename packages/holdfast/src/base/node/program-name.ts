/**
 * Returns the command that runs the CLI, for use in suggestions. `holdfast` isn't on the path in a
 * source checkout, so `npm start` overrides it.
 */
export function programName(): string {
  return process.env.HOLDFAST_PROGRAM ?? 'holdfast';
}
