/**
 * Recommends what to use for a system that the reader describes, as `holdfast simulator advise`
 * does.
 */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import {
  type Advice,
  LOADS,
  MEDIA,
  MEMBERS_MAX,
  RESOURCES,
  type Situation,
  TROUBLES,
  USUAL,
} from '../../../simulator/src/advisor/index.ts';
import { formatFigure } from '../../../simulator/src/scenarios/format.ts';
import { Check, Select } from './fields.tsx';
import { startTask, taskError } from './start-task.ts';

const MEDIUM_TITLES: Readonly<Record<Situation['medium'], string>> = {
  links: 'point-to-point links',
  radio: 'shared radio channel',
  antenna: 'directional antennas',
};
const LOAD_TITLES: Readonly<Record<Situation['load'], string>> = {
  light: 'occasionally',
  saturated: 'all the time',
};
const RESOURCE_TITLES: Readonly<Record<Situation['resource'], string>> = {
  service: 'a service or a device',
  postgres: 'PostgreSQL, in a long-running task',
  redis: 'Redis',
  rows: 'rows, in one short transaction',
};
type Limits = readonly [least: number, most: number];
const MEMBERS: Limits = [2, MEMBERS_MAX];
const DELAY_MS: Limits = [0.001, 1e9];
const LIARS: Limits = [0, 64];

const advice = signal<Advice | undefined>(undefined);

/** Reads the form's values from the URL. Missing values get defaults, and numbers are clamped. */
function parseSituation(query: URLSearchParams): Situation {
  const number = (name: 'members' | 'delayMs' | 'liars', [least, most]: Limits): number => {
    const value = Number(query.get(name) || Number.NaN);
    return Number.isNaN(value) ? USUAL[name] : Math.min(Math.max(value, least), most);
  };
  const faults = query.get('faults')?.split(',');
  return {
    members: Math.floor(number('members', MEMBERS)),
    delayMs: number('delayMs', DELAY_MS),
    medium: MEDIA.find((name) => name === query.get('medium')) ?? USUAL.medium,
    load: LOADS.find((name) => name === query.get('load')) ?? USUAL.load,
    troubles: faults ? TROUBLES.filter((name) => faults.includes(name)) : USUAL.troubles,
    resource: RESOURCES.find((name) => name === query.get('resource')) ?? USUAL.resource,
    liars: Math.floor(number('liars', LIARS)),
    checksTokens: query.get('guard') !== 'no',
  };
}

export function Advise({ query }: { readonly query: URLSearchParams }): JSX.Element {
  const situation = parseSituation(query);
  const { members, delayMs, medium, load, troubles, liars, checksTokens } = situation;
  const change = (name: string, value: string): void => {
    location.hash = `#/advise?${new URLSearchParams({ ...Object.fromEntries(query), [name]: value })}`;
  };
  useEffect(() => {
    advice.value = undefined;
    return startTask('advice', situation, (found) => {
      advice.value = found;
    });
  }, [`${query}`]);
  const count = (label: string, name: string, value: number, [min, max]: Limits): JSX.Element => (
    <label>
      {label}{' '}
      <input
        type="number"
        min={min}
        max={max}
        value={value}
        onChange={({ currentTarget }) => change(name, currentTarget.value)}
      />
    </label>
  );
  return (
    <article class="run">
      <h1>What fits your system?</h1>
      <p>Only one member may act at a time. Describe the members and what can go wrong.</p>
      <div class="tools">
        {count(`Members (${MEMBERS.join(' to ')})`, 'members', members, MEMBERS)}
        {count('Message delay (ms)', 'delayMs', delayMs, DELAY_MS)}
        <Select
          label="Medium"
          value={medium}
          options={MEDIA.map((name) => [name, MEDIUM_TITLES[name]])}
          onChoose={(name) => change('medium', name)}
        />
        <Select
          label="Members need the lock"
          value={load}
          options={LOADS.map((name) => [name, LOAD_TITLES[name]])}
          onChoose={(name) => change('load', name)}
        />
        <Select
          label="The holder writes to"
          value={situation.resource}
          options={RESOURCES.map((name) => [name, RESOURCE_TITLES[name]])}
          onChoose={(name) => change('resource', name)}
        />
        {count('Byzantine members', 'liars', liars, LIARS)}
        <Check
          label="The resource can check fencing tokens"
          isChecked={checksTokens}
          onChange={(isChecked) => change('guard', isChecked ? 'yes' : 'no')}
        />
      </div>
      <fieldset class="tools">
        <legend>What can go wrong?</legend>
        {TROUBLES.map((trouble) => (
          <Check
            key={trouble}
            label={trouble}
            isChecked={troubles.includes(trouble)}
            onChange={(isChecked) => {
              const others = troubles.filter((other) => other !== trouble);
              change('faults', [...others, ...(isChecked ? [trouble] : [])].join());
            }}
          />
        ))}
      </fieldset>
      {taskError.value && <p role="alert">{taskError}</p>}
      {advice.value ? <Answer {...advice.value} /> : <p>Running all algorithms…</p>}
    </article>
  );
}

function Answer({ notes, options, plan }: Advice): JSX.Element {
  return (
    <>
      <section class="panel plan">
        <h2>{plan.title}</h2>
        {plan.steps.map(([topic, text]) => (
          <p key={topic}>
            <b>{topic}:</b> {text}
          </p>
        ))}
        {plan.code && <pre>{plan.code}</pre>}
      </section>
      <h2>If the members coordinate among themselves</h2>
      {notes.map((note) => (
        <p key={note}>{note}</p>
      ))}
      {options.map(({ name, reason, measured }, i) => (
        <p key={name}>
          <b>
            {i + 1}. {name}
          </b>
          : {reason}
          <br />
          <span class="faint">
            wait {formatFigure(measured.delayMs, 'ms')}, messages{' '}
            {formatFigure(measured.messages, 'count')}, transmissions{' '}
            {formatFigure(measured.transmissions, 'count')}
          </span>
        </p>
      ))}
    </>
  );
}
