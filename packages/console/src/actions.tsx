/** Shared code for action buttons: permission checks, confirmations, and outcome messages. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { errorMessage } from '../../holdfast/src/model/errors.ts';
import type { JobAction } from '../../holdfast/src/operator/console/protocol.ts';
import type { Outcome } from '../../holdfast/src/operator/repairs.ts';
import { about, act, read } from './api.ts';
import type { Query } from './route.ts';

/** Shows its children only to users who are allowed to perform actions. */
export function IfAllowed(props: {
  /** Set this if a read-only console also hides data here, such as a job's payload. */
  readonly hidesData?: boolean;
  readonly children: ComponentChildren;
}): JSX.Element | null {
  const isAllowed = useSignal<boolean | undefined>(undefined);
  useEffect(() => {
    const show = (answer: boolean): void => {
      isAllowed.value = answer;
    };
    read('may-change', {}).then(show, () => show(false));
  }, []);
  if (isAllowed.value) return <>{props.children}</>;
  const option = about.value?.isCommand ? '--allow-actions' : 'allowActions';
  const rejection = `This console is read-only. To ${props.hidesData ? 'see data and ' : ''}make changes, use ${option}.`;
  return isAllowed.value === false ? <p class="faint">{rejection}</p> : null;
}

/** Returns the outcome of the last action as text, and the function that starts one. */
export function useAction(): [string, (work: () => Promise<string>) => Promise<void>] {
  const outcome = useSignal('');
  const start = async (work: () => Promise<string>): Promise<void> => {
    outcome.value = '…';
    outcome.value = await work().catch(errorMessage);
  };
  return [outcome.value, start];
}

/** Sends an action that answers with a sentence on its outcome. */
export async function repair(
  action: JobAction | 'run',
  query: Query,
  body?: string,
): Promise<string> {
  return ((await act(action, query, body)) as Outcome).text;
}

/** With a `warning`, the action needs a confirmation. Its button appears somewhere else, so a double click can't press it. */
export function ActionButton(props: {
  readonly label: string;
  readonly action: JobAction | 'run';
  readonly query: Query;
  readonly warning?: string | undefined;
  readonly start: ReturnType<typeof useAction>[1];
}): JSX.Element {
  const isAsking = useSignal(false);
  const toggle = (): void => {
    isAsking.value = !isAsking.value;
  };
  const send = (): void => {
    isAsking.value = false;
    void props.start(() => repair(props.action, props.query));
  };
  return (
    <>
      <button type="button" onClick={props.warning ? toggle : send}>
        {props.label}
      </button>
      {isAsking.value && (
        <div class="tools confirmation" role="alert">
          {props.warning}
          <button type="button" class="main-action" onClick={send}>
            Confirm
          </button>
          <button type="button" onClick={toggle}>
            Never mind
          </button>
        </div>
      )}
    </>
  );
}
