/** The page of one lock or election: its holders, its waiters, and its history. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect, useMemo } from 'preact/hooks';
import { claimantName, displayName, kindOf } from '../../src/client/report/describe-queue.ts';
import type { Claim, Queue } from '../../src/engine/contract.ts';
import { parseSessionId, queueRange } from '../../src/engine/etcd/keys.ts';
import { followHolders, isServer } from '../api.ts';
import { watchHistory } from '../changes.ts';
import { visible } from '../clock.ts';
import { KeyHistory } from '../key-history.ts';
import { connection, snapshot } from '../live-queues.ts';
import { linkTo, route } from '../navigation.ts';
import { Ago, asKey, ClaimTtl, Command, HeldFor, holdfast } from '../parts.tsx';
import { gateway } from '../session.ts';
import { type Tenure, Tenures } from '../tenures.ts';
import { repeatUntilAborted, throttle } from '../timers.ts';
import { TokenText, TruncationNotice } from './locks.tsx';
import { Timeline } from './timeline.tsx';

export function QueuePage(): JSX.Element {
  const name = route.value.subject;
  const tenures = useTenures(name);
  const queue = snapshot.value.queues.find((known) => known.name === name);
  return (
    <>
      <h1>
        {displayName(name)} <small>{queue && kindOf(queue)}</small>
      </h1>
      <TruncationNotice />
      {queue ? <Claimants queue={queue} /> : <p>{explainEmpty(name)}</p>}
      <h2>History</h2>
      {!isServer.value && (
        <p class="faint">Since this page was opened. Short holds may be missing.</p>
      )}
      <Timeline tenures={tenures} />
      <h2>As a command</h2>
      <Command text={holdfast('who', ...asKey(displayName(name)))} />
    </>
  );
}

/** Says that there is no holder only if the claims are complete and current. */
function explainEmpty(name: string): string {
  const { below } = route.value;
  if (!name.startsWith(below))
    return `It is not shown, because it does not begin with the prefix ${below}.`;
  if (connection.value.type !== 'live')
    return 'The holder is not known while the console is not live.';
  return snapshot.value.hasMore ? '' : 'It has no holder and no waiters.';
}

function Claimants({ queue }: { readonly queue: Queue }): JSX.Element {
  return (
    <section class="queue">
      {queue.holders.map((claim) => (
        <ClaimCard key={claim.token} name={queue.name} claim={claim} place="holds" />
      ))}
      {queue.waiters.map((claim, i) => (
        <ClaimCard key={claim.token} name={queue.name} claim={claim} place={`${i + 1}.`} />
      ))}
    </section>
  );
}

function ClaimCard(props: {
  readonly name: string;
  readonly claim: Claim;
  readonly place: string;
}): JSX.Element {
  const { name, claim, place } = props;
  const holds = place === 'holds';
  const ttl = <ClaimTtl name={name} claim={claim} />;
  return (
    <div class={`claim ${holds ? 'holds' : 'waits'}`}>
      <b>{place}</b>
      <span>{claimantName(claim)}</span>
      <span>
        token <TokenText claim={claim} />
      </span>
      <span>for {holds ? <HeldFor claim={claim} /> : <Ago ms={claim.sinceMs} />}</span>
      {isServer.value ? (
        <a href={linkTo('leases', parseSessionId(claim.session).lease.toString(16))}>{ttl}</a>
      ) : (
        holds && ttl
      )}
      {claim.value && <code>{claim.value}</code>}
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
    let newest = seen;
    const showing = throttle(() => {
      shown.value = newest.all;
    });
    void repeatUntilAborted(signal, async () => {
      for await (newest of isServer.value
        ? followPast(name, signal)
        : followPresent(name, seen, signal))
        showing.schedule();
    });
    return () => controller.abort();
  }, [name, visible.value]);
  return shown.value;
}

/** The tenures in the history that the server still has, and those that follow. */
async function* followPast(name: string, signal: AbortSignal): AsyncGenerator<Tenures> {
  const history = new KeyHistory(name);
  for await (const changes of watchHistory(gateway, { range: queueRange(name), signal })) {
    history.apply(changes);
    yield history.tenures;
  }
}

/** Adds to the tenures that were seen before an interruption. */
async function* followPresent(
  name: string,
  seen: Tenures,
  signal: AbortSignal,
): AsyncGenerator<Tenures> {
  let isFirst = true;
  for await (const holders of followHolders(name, signal)) {
    seen.observe(holders, isFirst ? undefined : Date.now());
    isFirst = false;
    yield seen;
  }
}
