/** The page of one lock or election: its holders, its waiters, and its history. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { utf8 } from '../../src/base/bytes.ts';
import { type Claim, claimantName, type Line } from '../../src/engine/etcd/find-lines.ts';
import { prefixRange } from '../../src/kv/model/range.ts';
import { watchHistory } from '../changes.ts';
import { visible } from '../clock.ts';
import { connection, snapshot } from '../live-claims.ts';
import { linkTo, route } from '../navigation.ts';
import { Ago, asKey, Command, etcdctl, HeldFor, TtlBar } from '../parts.tsx';
import { gateway } from '../session.ts';
import { type Tenure, Tenures } from '../tenures.ts';
import { repeatUntilAborted, throttle } from '../timers.ts';
import { TokenText, TruncationNotice } from './locks.tsx';
import { Timeline } from './timeline.tsx';

export function LinePage(): JSX.Element {
  const prefix = route.value.subject;
  const tenures = useTenures(prefix);
  const line = snapshot.value.lines.find((known) => known.prefix === prefix);
  return (
    <>
      <h1>
        {line?.name ?? prefix.replace(/\/$/, '')} <small>{line?.kind}</small>
      </h1>
      <TruncationNotice />
      {line ? <Claimants line={line} /> : <p>{explainEmpty(prefix)}</p>}
      <h2>History</h2>
      <Timeline tenures={tenures} />
      <h2>As a command</h2>
      <Command text={etcdctl('get', '--prefix', ...asKey(prefix))} />
      <Command text={etcdctl('watch', '--prefix', ...asKey(prefix))} />
    </>
  );
}

/** Says that there is no holder only if the claims are complete and current. */
function explainEmpty(prefix: string): string {
  const { below } = route.value;
  if (!prefix.startsWith(below))
    return `It is not shown, because it does not begin with the prefix ${below}.`;
  if (connection.value.type !== 'live')
    return 'The holder is not known while the console is not live.';
  return snapshot.value.scannedTo === undefined ? 'It has no holder and no waiters.' : '';
}

function Claimants({ line }: { readonly line: Line }): JSX.Element {
  return (
    <section class="line">
      {line.holders.map((claim) => (
        <ClaimCard key={claim.key} claim={claim} place="holds" />
      ))}
      {line.waiters.map((claim, i) => (
        <ClaimCard key={claim.key} claim={claim} place={`${i + 1}.`} />
      ))}
    </section>
  );
}

function ClaimCard(props: { readonly claim: Claim; readonly place: string }): JSX.Element {
  const { claim, place } = props;
  const holds = place === 'holds';
  return (
    <div class={`claim ${holds ? 'holds' : 'waits'}`}>
      <b>{place}</b>
      <span>{claimantName(claim)}</span>
      <span>
        token <TokenText claim={claim} />
      </span>
      <span>
        for {holds ? <HeldFor record={claim.record} /> : <Ago ms={claim.record.sinceMs} />}
      </span>
      <a href={linkTo('leases', claim.lease.toString(16))}>
        <TtlBar lease={claim.lease} />
      </a>
      {claim.record.sinceMs === undefined && claim.value !== '' && <code>{claim.value}</code>}
    </div>
  );
}

/** The tenures in the history that the server still has, and those that follow. */
function useTenures(prefix: string): readonly Tenure[] {
  const shown = useSignal<readonly Tenure[]>([]);
  useEffect(() => {
    if (!visible.value) return;
    const controller = new AbortController();
    void repeatUntilAborted(controller.signal, () =>
      followTenures(prefix, controller.signal, (tenures) => {
        shown.value = tenures;
      }),
    );
    return () => controller.abort();
  }, [prefix, visible.value]);
  return shown.value;
}

async function followTenures(
  prefix: string,
  signal: AbortSignal,
  show: (tenures: readonly Tenure[]) => void,
): Promise<void> {
  const tenures = new Tenures(prefix);
  const showing = throttle(() => show([...tenures.all]));
  const following = { range: prefixRange(utf8(prefix)), signal };
  for await (const { events, atMs } of watchHistory(gateway, following)) {
    tenures.apply(events, atMs);
    showing.schedule();
  }
}
