/** The page for one lock or election, with its holders, waiters, and history. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect, useMemo } from 'preact/hooks';
import type { LockRequest, Queue } from '../../../holdfast/src/backend/contract.ts';
import {
  displayName,
  kindOf,
  requesterName,
} from '../../../holdfast/src/client/report/describe-queue.ts';
import { IfAllowed } from '../actions.tsx';
import { actionCount, followHolders, read } from '../api.ts';
import { visible } from '../clock.ts';
import { linkTo, route } from '../navigation.ts';
import { Ago, asArgument, Command, HeldFor, HolderTtl, holdfast } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { survey } from '../survey.ts';
import { type Tenure, Tenures } from '../tenures.ts';
import { repeatUntilAborted, throttle } from '../timers.ts';
import { countSharedDigits } from '../token-digits.ts';
import { BreakLock } from './break-lock.tsx';
import { UncountedWaiters } from './caveats.tsx';
import { DetailHeading } from './headings.tsx';
import { LeaseLegend } from './legends.tsx';
import { TokenText } from './locks.tsx';
import { Timeline } from './timeline.tsx';

const PAUSE_MS = 1_000;
const AWAITED_MAX = 5;

export function QueuePage(): JSX.Element {
  const name = route.value.subject;
  const tenures = useTenures(name);
  const { response, error } = usePolling(
    (stop) => read('queue', { name }, stop),
    [actionCount.value],
    PAUSE_MS,
  );
  const queue = response?.holders.length || response?.waiters.length ? response : undefined;
  return (
    <>
      <DetailHeading list="locks">
        {displayName(name)} <small>{queue && kindOf(queue)}</small>
      </DetailHeading>
      {error && <p role="alert">Couldn't read the current holder: {error.message}</p>}
      <IfAllowed>
        <BreakLock name={name} holders={queue?.holders ?? []} />
      </IfAllowed>
      {queue ? (
        <>
          <Requesters queue={queue} />
          {queue.holders[0]?.token !== 0 && <LeaseLegend />}
        </>
      ) : (
        <p>{response && !error && 'Nobody is holding or waiting for this lock.'}</p>
      )}
      <UncountedWaiters />
      <h2>History</h2>
      <p class="faint">
        Recorded since you opened this page. It leaves out transaction locks, and very short holds
        may be missing.
      </p>
      <Timeline tenures={tenures} />
      <h2>From the command line</h2>
      <Command text={holdfast('lock who', ...asArgument(displayName(name)))} />
      <Command text={holdfast('lock break', '--reason', 'stuck', ...asArgument(name))} />
    </>
  );
}

/**
 * Lists the other locks that a holder's process is waiting for. It shows nothing if the holder has
 * no process ID, because we can't tell such callers apart.
 */
function Awaited({
  name,
  lockRequest,
}: {
  readonly name: string;
  readonly lockRequest: LockRequest;
}): JSX.Element | null {
  const isItsWait = (other: LockRequest) =>
    other.value === undefined && requesterName(other) === requesterName(lockRequest);
  const awaited = survey.value?.queues?.filter(
    (queue) => queue.name !== name && queue.waiters.some(isItsWait),
  );
  if (!lockRequest.pid || !awaited?.length) return null;
  return (
    <p>
      This process is waiting for
      {awaited.slice(0, AWAITED_MAX).map((queue, at) => [
        at > 0 ? ', ' : ' ',
        <a key={queue.name} href={linkTo('queue', queue.name)}>
          {queue.name}
        </a>,
      ])}
      {awaited.length > AWAITED_MAX && ' and others'}
    </p>
  );
}

function Requesters({ queue }: { readonly queue: Queue }): JSX.Element {
  // A transaction lock's token is 0, and isn't shown.
  const tokens = [...queue.holders, ...queue.waiters].flatMap(({ token }) => token || []);
  const shared = countSharedDigits(tokens);
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a long queue must scroll by keyboard
    <section class="queue" tabIndex={0}>
      {queue.holders.map((lockRequest) => (
        <LockRequestCard
          key={lockRequest.token}
          name={queue.name}
          lockRequest={lockRequest}
          place="Holder"
          shared={shared}
        />
      ))}
      {queue.waiters.map((lockRequest, i) => (
        <LockRequestCard
          key={lockRequest.token}
          name={queue.name}
          lockRequest={lockRequest}
          place={`#${i + 1}`}
          shared={shared}
        />
      ))}
    </section>
  );
}

function LockRequestCard(props: {
  readonly name: string;
  readonly lockRequest: LockRequest;
  readonly place: string;
  readonly shared: number | undefined;
}): JSX.Element {
  const { name, lockRequest, place, shared } = props;
  const readMs = useMemo(Date.now, [lockRequest]);
  const holds = place === 'Holder';
  return (
    <div class={`lock-request ${holds ? 'holds' : 'waits'}`}>
      <b>{place}</b>
      <span>{requesterName(lockRequest)}</span>
      {lockRequest.token === 0 ? (
        <span>in a transaction ({lockRequest.session})</span>
      ) : (
        <span>
          token <TokenText lockRequest={lockRequest} shared={shared} />
        </span>
      )}
      <span>
        for{' '}
        {holds ? (
          <HeldFor lockRequest={lockRequest} atMs={readMs} />
        ) : (
          <Ago ms={lockRequest.sinceMs} />
        )}
      </span>
      {holds && lockRequest.token > 0 && (
        <HolderTtl key={lockRequest.session} name={name} lockRequest={lockRequest} />
      )}
      {lockRequest.value && <code>{lockRequest.value}</code>}
      {holds && <Awaited name={name} lockRequest={lockRequest} />}
    </div>
  );
}

function useTenures(name: string): readonly Tenure[] {
  const shown = useSignal<readonly Tenure[]>([]);
  const seen = useMemo(() => new Tenures(), [name]);
  useEffect(() => {
    if (!visible.value) return;
    const controller = new AbortController();
    const { signal } = controller;
    const showing = throttle(() => {
      shown.value = seen.all;
    });
    void repeatUntilAborted(signal, async () => {
      // The first update lists the existing holders, so it doesn't say when they got the lock.
      let isFirst = true;
      for await (const holders of followHolders(name, signal)) {
        seen.observe(holders, isFirst ? undefined : Date.now());
        isFirst = false;
        showing.schedule();
      }
    });
    return () => controller.abort();
  }, [name, visible.value]);
  return shown.value;
}
