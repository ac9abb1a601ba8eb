/** The changes page: a live list of events, like `tail -f` for keys. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { prefixRange } from '../../../etcd/src/kv/range.ts';
import type { Event } from '../../../etcd/src/kv/watch.ts';
import { headerToModel } from '../../../etcd/src/wire/messages/convert.ts';
import { KVService } from '../../../etcd/src/wire/messages/methods.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { watchChanges } from '../changes.ts';
import { formatTime, visible } from '../clock.ts';
import { linkTo, route } from '../navigation.ts';
import {
  asKey,
  type Column,
  EtcdctlCommand,
  isKeyShown,
  OwnKeysSwitch,
  Search,
  Table,
} from '../parts.tsx';
import { gateway } from '../session.ts';
import { repeatUntilAborted, throttle } from '../timers.ts';
import { formatKey, formatValue } from '../value.ts';
import { SectionHeading } from './headings.tsx';

const CHANGES_MAX = 2_000;
/** How many revisions before the newest the list begins. */
const REVISIONS_BACK = 100;

interface Change {
  readonly event: Event;
  readonly atMs: number | undefined;
}

const COLUMNS: readonly Column<Change>[] = [
  { title: 'Key', cell: ({ event }) => <b>{formatKey(event.kv.key)}</b>, width: '2fr' },
  { title: 'Revision', cell: ({ event }) => event.kv.modRevision, width: '10rem' },
  {
    title: 'Seen',
    cell: ({ atMs }) => (atMs === undefined ? '' : formatTime(atMs)),
    width: '6rem',
  },
  {
    title: 'Change',
    cell: ({ event }) => <span class={event.type}>{event.type}</span>,
    width: '5rem',
  },
  {
    title: 'Value',
    cell: ({ event }) => <code>{formatValue(event.kv.value.subarray(0, 200))}</code>,
    width: '2fr',
    isWide: true,
  },
];

export function ChangesPage(): JSX.Element {
  const prefix = useSignal(route.value.below);
  const paused = useSignal(false);
  const shown = useSignal<readonly Change[]>([]);
  const failed = useSignal('');
  useEffect(() => {
    if (paused.value || !visible.value) return;
    const controller = new AbortController();
    let compactedTo = 0;
    const attempt = async (): Promise<void> => {
      const newest = shown.value[0]?.event.kv.modRevision ?? (await firstRevision(prefix.value));
      const from = Math.max(newest, compactedTo) + 1;
      await tail(prefix.value, from, controller.signal, (changes) => {
        failed.value = '';
        shown.value = [...changes.reverse(), ...shown.value].slice(0, CHANGES_MAX);
      });
    };
    void repeatUntilAborted(controller.signal, attempt, {
      onError: (error) => {
        failed.value = error.message;
        // Continue after the changes that were compacted while the list was paused or disconnected.
        compactedTo = error.details.compactRevision ?? compactedTo;
        if (error.code === 'compacted') shown.value = [];
      },
    });
    return () => controller.abort();
  }, [prefix.value, paused.value, visible.value]);
  return (
    <>
      <SectionHeading />
      <section class="tools">
        <Search
          label="Filter by key prefix"
          value={route.value.below}
          onSearch={(words) => {
            shown.value = [];
            prefix.value = words;
          }}
        />
        <button
          type="button"
          aria-pressed={paused.value}
          onClick={() => {
            paused.value = !paused.value;
          }}
        >
          {paused.value ? 'Resume' : 'Pause'}
        </button>
        <OwnKeysSwitch />
        {failed.value !== '' && <span role="alert">{failed.value}</span>}
      </section>
      <Table
        columns={COLUMNS}
        rows={shown.value.filter(({ event }) => isKeyShown(event.kv.key))}
        id={({ event }) => `${event.kv.modRevision} ${formatKey(event.kv.key)}`}
        open={({ event }) => linkTo('keys', formatKey(event.kv.key))}
        empty="No keys have changed yet."
      />
      <EtcdctlCommand words={['watch', '--prefix', ...asKey(prefix.value)]} />
    </>
  );
}

/** The revision before the first one that is shown. */
async function firstRevision(prefix: string): Promise<number> {
  const { key, end: rangeEnd } = prefixRange(utf8(prefix));
  const { header } = await gateway.call(KVService.Range, { key, rangeEnd, countOnly: true });
  return Math.max(0, headerToModel(header).revision - REVISIONS_BACK);
}

async function tail(
  prefix: string,
  from: number,
  signal: AbortSignal,
  show: (changes: Change[]) => void,
): Promise<void> {
  const range = prefixRange(utf8(prefix));
  const waiting: Change[] = [];
  const showing = throttle(() => {
    if (!signal.aborted) show(waiting.splice(0));
  });
  for await (const { events, atMs } of watchChanges(gateway, from, { range, signal })) {
    for (const event of events) waiting.push({ event, atMs });
    if (waiting.length > CHANGES_MAX) waiting.splice(0, waiting.length - CHANGES_MAX);
    showing.schedule();
  }
}
