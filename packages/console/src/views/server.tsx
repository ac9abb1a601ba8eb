/** The server page, which shows readiness, alarms, database size, and metrics. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { ClusterService, MaintenanceService } from '../../../etcd/src/wire/messages/methods.ts';
import { parseSamples, type Sample } from '../metrics.ts';
import { type Column, EtcdctlCommand, Search, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { gateway } from '../session.ts';
import { SectionHeading } from './headings.tsx';

/** The prefix of Holdfast's own metrics. */
const OWN_PREFIX = 'holdfast_';
const NOT_KNOWN = '–';

const COLUMNS: readonly Column<Sample>[] = [
  { title: 'Metric', cell: ({ name, help }) => <b title={help}>{name}</b>, width: '2fr' },
  { title: 'Labels', cell: ({ labels }) => <code>{labels}</code>, width: '2fr' },
  {
    title: 'Value',
    cell: ({ value }) => value.toLocaleString(undefined, { maximumSignificantDigits: 6 }),
    width: 'minmax(4.5rem, 1fr)',
  },
];

export function Server(): JSX.Element {
  const sought = useSignal(OWN_PREFIX);
  const status = usePolling((signal) => gateway.call(MaintenanceService.Status, {}, signal));
  const members = usePolling((signal) => gateway.call(ClusterService.MemberList, {}, signal));
  const ready = usePolling(() => gateway.getText('/readyz'));
  const metrics = usePolling(() => gateway.getText('/metrics'));
  const { answer } = status;
  const samples = metrics.answer?.ok ? parseSamples(metrics.answer.text) : [];
  const error = status.error ?? members.error ?? ready.error ?? metrics.error;
  return (
    <>
      <SectionHeading />
      {error && <p role="alert">{error.message}</p>}
      <dl class="facts">
        <dt>Ready</dt>
        <dd class={ready.answer?.ok ? 'done' : 'rejected'}>{ready.answer?.text ?? NOT_KNOWN}</dd>
        <dt>Alarms</dt>
        <dd class={answer?.errors.length ? 'rejected' : 'done'}>
          {answer ? answer.errors.join(', ') || 'none' : NOT_KNOWN}
        </dd>
        <dt>etcd API version</dt>
        <dd>{answer?.version ?? NOT_KNOWN}</dd>
        <dt>Storage</dt>
        <dd>
          {answer
            ? `${mebibytes(answer.dbSizeInUse)} in use of ${mebibytes(answer.dbSize)}`
            : NOT_KNOWN}
        </dd>
        {members.answer?.members.map((member) => (
          <>
            <dt>Member {member.name}</dt>
            <dd>{member.clientURLs.join(', ')}</dd>
          </>
        ))}
      </dl>
      <section class="tools">
        <Search
          label="Find a metric"
          value={OWN_PREFIX}
          onSearch={(words) => {
            sought.value = words;
          }}
        />
      </section>
      <Table
        columns={COLUMNS}
        rows={samples.filter(({ name, labels }) => `${name} ${labels}`.includes(sought.value))}
        id={({ name, labels }) => `${name} ${labels}`}
        empty={metrics.answer?.ok ? 'No metrics match.' : NOT_KNOWN}
      />
      <EtcdctlCommand words={['endpoint', 'status', '-w', 'table']} />
    </>
  );
}

function mebibytes(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(1)} MiB`;
}
