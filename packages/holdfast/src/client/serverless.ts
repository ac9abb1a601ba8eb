/** Recognizes a function that its platform freezes between requests. Such a process must leave no work in the background. */
import { HoldfastError } from '../model/errors.ts';

/** How long a call of a serverless function waits for work that a server would leave in the background. */
export const CLEANUP_MS_MAX = 2_000;

/**
 * Returns the option, or its default for this platform. Only variables of a running function count: `VERCEL` and
 * `NETLIFY` are also set in builds and on laptops.
 */
export function isServerless({
  serverless,
}: {
  readonly serverless?: boolean | undefined;
}): boolean {
  if (serverless !== undefined) return serverless;
  const { env } = process;
  if (env.AWS_LAMBDA_RUNTIME_API)
    return env.AWS_LAMBDA_INITIALIZATION_TYPE !== 'lambda-managed-instances';
  return Boolean(env.VERCEL_URL && env.VERCEL_REGION) && env.VERCEL_REGION !== 'dev1';
}

export function serverlessError(what: string, remedy: string): HoldfastError {
  return new HoldfastError(
    'unsupported',
    `${what} cannot work in a serverless function: ${remedy}. If this process is never frozen, set { serverless: false }; the default is true on AWS Lambda and Vercel`,
  );
}

export function serverlessScheduleError(name: string): HoldfastError {
  return serverlessError(
    `the schedule "${name}"`,
    'let the scheduler of the platform call the function, and use holdfast.withIdempotencyKey there',
  );
}
