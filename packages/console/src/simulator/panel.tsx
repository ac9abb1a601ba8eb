/**
 * The panel next to the stage: the verdict, then the writes to the resource or the measurements,
 * then the quick actions.
 */
import type { JSX } from 'preact';
import {
  type Figure,
  formatFigure,
  formatRequirement,
  formatRuns,
  isMissed,
  judge,
} from '../../../simulator/src/scenarios/index.ts';
import { reports } from './figures.tsx';
import { Ledger } from './ledger.tsx';
import { hold, pauseHolder, recording, scene, setGuard, state } from './playback.ts';
import { drawsMembers } from './scenes.ts';
import { findSystem } from './systems.ts';

export function Panel(): JSX.Element {
  const shown = recording.value;
  return (
    <div class="side">
      {shown && <Verdict figures={shown.figures} />}
      {shown && (
        <section class="details">
          {shown.hasResource ? <Ledger /> : <Measurements figures={shown.figures} />}
          {drawsMembers(scene.value) && <Actions hasResource={shown.hasResource} />}
        </section>
      )}
    </div>
  );
}

function Verdict({ figures }: { readonly figures: readonly Figure[] }): JSX.Element {
  const { isBroken, label, reason } = judge(figures);
  const { variant, faults, isGuarded } = state.value;
  // A broken variant can get lucky in one run, so also show the verdict across all of its runs.
  // That verdict only applies if the reader hasn't added faults or removed the guard.
  const isUnchanged = faults.length === 0 && isGuarded;
  const all = reports.value.find(({ name, runs }) => isUnchanged && name === variant && runs > 1);
  return (
    <section class="result" data-broken={isBroken} aria-live="polite">
      <h2>Verdict for this run: {label}</h2>
      <p>{reason}</p>
      {all && (
        <p class="faint">
          Across {formatRuns(all.runs)}: {all.verdict.label}
        </p>
      )}
    </section>
  );
}

function Measurements({ figures }: { readonly figures: readonly Figure[] }): JSX.Element {
  return (
    <>
      <h2>Measured over the whole run</h2>
      <ul class="measurements">
        {figures.map((figure) => (
          <li key={figure.what} data-missed={isMissed(figure)}>
            <span>
              {figure.what}
              {figure.required && <small>must be {formatRequirement(figure)}</small>}
            </span>
            <b>{formatFigure(figure.measured, figure.unit)}</b>
          </li>
        ))}
      </ul>
    </>
  );
}

function Actions({ hasResource }: { readonly hasResource: boolean }): JSX.Element {
  const { scenario, isGuarded } = state.value;
  return (
    <div class="actions">
      {hasResource && !findSystem(scenario).decidesGuard && (
        <button type="button" class="primary" onClick={() => setGuard(!isGuarded)}>
          {isGuarded ? 'Remove the guard' : 'Put the guard back'}
        </button>
      )}
      <button type="button" disabled={!hold.value} onClick={pauseHolder}>
        Pause the holder
      </button>
    </div>
  );
}
