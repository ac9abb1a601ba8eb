/**
 * Detects serverless platforms. They freeze the process between requests, so nothing can be left
 * running in the background.
 */
import { HoldfastError } from '../model/errors.ts';

/**
 * How long a serverless call waits for cleanup that a long-running server would do in the
 * background.
 */
export const CLEANUP_MS_MAX = 2_000;

/**
 * Returns the `serverless` option, or the default for this platform. It only checks environment
 * variables that indicate a running function, because `VERCEL` and `NETLIFY` are also set in builds
 * and in local development.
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
    `Can't use ${what} in a serverless function: ${remedy}. If this process is never frozen, set { serverless: false }. That option defaults to true on AWS Lambda and Vercel.`,
  );
}

export function serverlessScheduleError(name: string): HoldfastError {
  return serverlessError(
    `the schedule "${name}"`,
    "have your platform's scheduler call the function instead, and deduplicate runs with holdfast.withIdempotencyKey",
  );
}
