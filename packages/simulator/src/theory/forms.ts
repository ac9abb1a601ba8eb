/**
 * Closed-form predictions for the scenarios: response times, message reordering, false suspicions,
 * failover times, and availability.
 */

/** 1 + 1/2 + … + 1/n */
export function harmonic(n: number): number {
  let sum = 0;
  for (let k = 1; k <= n; k++) sum += 1 / k;
  return sum;
}

export function choose(n: number, k: number): number {
  let result = 1;
  for (let i = 1; i <= k; i++) result = (result * (n - k + i)) / i;
  return result;
}

/**
 * The mean time until `needed` out of `asked` members have responded, if message delays are
 * exponentially distributed with mean 1. Computed by integrating the probability that too few
 * responses have arrived.
 */
export function meanQuorumWait(needed: number, asked: number): number {
  const step = 0.01;
  let sum = 0.5;
  for (let x = step; x < 60; x += step) {
    const late = (1 + x) * Math.exp(-x);
    for (let k = 0; k < needed; k++) {
      sum += choose(asked, k) * (1 - late) ** k * late ** (asked - k);
    }
  }
  return sum * step;
}

/**
 * The probability that a message overtakes one sent `apartMs` earlier, if delays are exponentially
 * distributed with mean `meanMs`.
 */
export function overtakingProbability(apartMs: number, meanMs: number): number {
  return 0.5 * Math.exp(-apartMs / meanMs);
}

/**
 * The probability that a healthy member is declared dead. The timeout is `slackMs` longer than the
 * minimum round trip, and each direction adds exponential jitter with mean `jitterMs`.
 */
export function falseSuspicionProbability(slackMs: number, jitterMs: number): number {
  if (slackMs < 0) return 1;
  const ratio = slackMs / jitterMs;
  return (1 + ratio) * Math.exp(-ratio);
}

export interface Failover {
  readonly ttlMs: number;
  readonly renewEveryMs: number;
  /** How often candidates poll, or 0 if they know when the lease expires. */
  readonly pollEveryMs: number;
  /** How long it takes to acquire an uncontended lease. */
  readonly acquireMs: number;
}

/** The mean time from a holder's crash until another member has the lease. */
export function meanFailoverMs({ ttlMs, renewEveryMs, pollEveryMs, acquireMs }: Failover): number {
  return ttlMs - renewEveryMs / 2 + pollEveryMs / 2 + acquireMs;
}

export function worstFailoverMs(failover: Failover, drift = 0.001): number {
  return failover.ttlMs * (1 + drift) + failover.pollEveryMs + failover.acquireMs;
}

/** The probability that at least `needed` of `n` members are available. */
export function quorumAvailability(n: number, needed: number, member: number): number {
  let sum = 0;
  for (let up = needed; up <= n; up++) {
    sum += choose(n, up) * member ** up * (1 - member) ** (n - up);
  }
  return sum;
}

/** The availability of two servers that each need a vote from the other server or the witness. */
export function witnessAvailability(server: number, witness: number): number {
  return server ** 2 + 2 * server * (1 - server) * witness;
}
