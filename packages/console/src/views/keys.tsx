/** The keys page: a list of keys, and the versions of one key. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { leaseHex } from '../../../etcd/src/kv/lease.ts';
import { keyAfter, prefixRange } from '../../../etcd/src/kv/range.ts';
import type { KeyValue } from '../../../etcd/src/kv/transaction.ts';
import { KVService } from '../../../etcd/src/wire/messages/methods.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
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
import { usePolling } from '../polling.ts';
import { gateway } from '../session.ts';
import { formatKey, formatValue, parseKey } from '../value.ts';
import { DetailHeading, SectionHeading } from './headings.tsx';

const PAGE_SIZE = 1_000;
const VERSIONS_MAX = 10;

const COLUMNS: readonly Column<KeyValue>[] = [
  { title: 'Key', cell: ({ key }) => <b>{formatKey(key)}</b>, width: '3fr' },
  { title: 'Version', cell: ({ version }) => version, width: '4rem' },
  { title: 'Created', cell: ({ createRevision }) => createRevision, width: '10rem', isWide: true },
  { title: 'Changed', cell: ({ modRevision }) => modRevision, width: '10rem' },
  {
    title: 'Lease',
    cell: ({ lease }) => (lease ? <code>{leaseHex(lease)}</code> : ''),
    width: '11rem',
    isWide: true,
  },
];

export function Keys(): JSX.Element {
  const { subject } = route.value;
  return subject === '' ? <AllKeys /> : <KeyPage name={subject} />;
}

function AllKeys(): JSX.Element {
  const { below } = route.value;
  const prefix = useSignal(below);
  const after = useSignal<KeyValue | undefined>(undefined);
  const { answer, error } = usePolling(
    (signal) => {
      const { key, end: rangeEnd } = prefixRange(utf8(prefix.value));
      const from = after.value ? keyAfter(after.value.key) : key;
      const request = { key: from, rangeEnd, keysOnly: true, limit: PAGE_SIZE };
      return gateway.call(KVService.Range, request, signal);
    },
    [prefix.value, after.value],
  );
  const kvs = answer?.kvs ?? [];
  return (
    <>
      <SectionHeading />
      <section class="tools">
        <Search
          label="Filter by key prefix"
          value={below}
          onSearch={(words) => {
            after.value = undefined;
            prefix.value = words;
          }}
        />
        <OwnKeysSwitch />
        <span class="faint">
          {answer &&
            `${answer.count.toLocaleString()} keys${after.value ? ' remaining' : ' in total'}`}
        </span>
        {after.value && (
          <button
            type="button"
            onClick={() => {
              after.value = undefined;
            }}
          >
            First page
          </button>
        )}
        {answer?.more && (
          <button
            type="button"
            onClick={() => {
              after.value = kvs.at(-1);
            }}
          >
            Next page
          </button>
        )}
      </section>
      {error && <p role="alert">{error.message}</p>}
      <Table
        columns={COLUMNS}
        rows={kvs.filter(({ key }) => isKeyShown(key))}
        id={({ key }) => formatKey(key)}
        open={({ key }) => linkTo('keys', formatKey(key))}
        empty={
          answer ? (kvs.length > 0 ? 'These are all internal keys.' : 'No keys match.') : 'Loading…'
        }
      />
    </>
  );
}

function KeyPage({ name }: { readonly name: string }): JSX.Element {
  const { answer, error } = usePolling((signal) => readVersions(name, signal), [name]);
  return (
    <>
      <DetailHeading list="keys">{name}</DetailHeading>
      {error && <p role="alert">{error.message}</p>}
      {answer?.length === 0 && <p>This key doesn't exist.</p>}
      {answer?.map((kv, i) => (
        <section class="version" key={kv.modRevision}>
          <h2>
            {i === 0 ? 'Current value' : `Until revision ${answer[i - 1]!.modRevision}`}{' '}
            <small>
              version {kv.version}, revision {kv.modRevision}
            </small>
          </h2>
          <pre>{formatValue(kv.value)}</pre>
        </section>
      ))}
      <EtcdctlCommand words={['get', ...asKey(name)]} />
    </>
  );
}

/** Reads the newest versions of a key that are not compacted, newest first. */
async function readVersions(name: string, signal: AbortSignal): Promise<KeyValue[]> {
  const key = parseKey(name);
  const found: KeyValue[] = [];
  for (let revision = 0; found.length < VERSIONS_MAX; revision = found.at(-1)!.modRevision - 1) {
    const answer = await gateway
      .call(KVService.Range, { key, revision }, signal)
      .catch((error: unknown) => {
        if (found.length === 0) throw error;
      });
    const kv = answer?.kvs[0];
    if (!kv) return found;
    found.push(kv);
    if (kv.version === 1) return found;
  }
  return found;
}
