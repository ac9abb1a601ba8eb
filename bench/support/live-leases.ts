/** Renews many short leases on time, and counts how many the server wrongly reports as expired. */
import { setTimeout as pause } from 'node:timers/promises';
import { LeaseService } from '../../packages/etcd/src/wire/messages/methods.ts';
import { GrpcClient } from '../../packages/etcd/src/wire/net/client/grpc-client.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';

export interface LiveLeases {
  readonly renewals: number;
  /** Timely renewals that were answered with "lease not found". */
  readonly falseExpiries: number;
  /** Renewals that this client sent too late to prove anything about the server. */
  readonly sentLate: number;
  /** The control: a lease without renewals has expired at the end. */
  readonly unrenewedExpired: boolean;
}

/** The time of the next renewal of a lease. */
interface Due {
  readonly index: number;
  readonly atMs: number;
}

const CONNECTIONS = 10;
const GRANTS_AT_ONCE = 256;
const TTL_SECONDS = 10;
/** Clients renew a lease whenever a third of its TTL has passed. */
const ROUND_MS = 3_333;
const STEP_MS = 10;
/** If the last answer is older than this at a renewal, an expiry is the client's fault. */
const LATE_MS = 9_000;

export async function liveLeases(
  port: number,
  count: number,
  seconds: number,
): Promise<LiveLeases> {
  const clients = Array.from({ length: CONNECTIONS }, () => new GrpcClient({ port }));
  const answeredAt = new Map<bigint, number>();
  let [renewals, falseExpiries, sentLate] = [0, 0, 0];
  const streams = clients.map((client) =>
    client.stream(LeaseService.LeaseKeepAlive, {
      listener: {
        onMessage: ({ ID, TTL }) => {
          renewals++;
          if (TTL > 0) answeredAt.set(ID, systemClock.now());
          else if (answeredAt.delete(ID)) falseExpiries++;
        },
        onEnd: () => {},
      },
    }),
  );
  const ids: bigint[] = [];
  /** Returns false if the lease has expired or this renewal would prove nothing. */
  const renew = (index: number): boolean => {
    const ID = ids[index]!;
    const last = answeredAt.get(ID);
    if (last === undefined) return false;
    if (systemClock.now() - last > LATE_MS) {
      sentLate++;
      answeredAt.delete(ID);
      return false;
    }
    streams[index % CONNECTIONS]!.send({ ID });
    return true;
  };
  const grantOne = async (client: GrpcClient): Promise<bigint> =>
    (await client.unary(LeaseService.LeaseGrant, { TTL: TTL_SECONDS })).ID;
  const unrenewed = await grantOne(clients[0]!);

  // All renewals have the same interval, so the queue is ordered by due time. Renewing starts with
  // the first grant, because granting all leases may take longer than a TTL.
  let queue: Due[] = [];
  let next = 0;
  const step = setInterval(() => {
    const now = systemClock.now();
    for (; next < queue.length && queue[next]!.atMs <= now; next++) {
      const { index } = queue[next]!;
      if (renew(index)) queue.push({ index, atMs: now + ROUND_MS });
    }
    if (next > count) {
      queue = queue.slice(next);
      next = 0;
    }
  }, STEP_MS);
  try {
    while (ids.length < count) {
      const wanted = Math.min(GRANTS_AT_ONCE, count - ids.length);
      const granted = await Promise.all(
        Array.from({ length: wanted }, (_, i) => grantOne(clients[i % CONNECTIONS]!)),
      );
      const now = systemClock.now();
      for (const id of granted) {
        answeredAt.set(id, now);
        queue.push({ index: ids.push(id) - 1, atMs: now + ROUND_MS });
      }
    }
    await pause(seconds * 1_000);
  } finally {
    clearInterval(step);
  }
  const { TTL } = await clients[0]!.unary(LeaseService.LeaseTimeToLive, { ID: unrenewed });
  for (const stream of streams) stream.cancel();
  for (const client of clients) client.destroy();
  return { renewals, falseExpiries, sentLate, unrenewedExpired: TTL < 0 };
}
