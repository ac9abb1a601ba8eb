/** Shared code for action buttons: permission checks, confirmations, and outcome messages. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { errorMessage } from '../../holdfast/src/model/errors.ts';
import { countNoun, OUT_OF_ORDER } from '../../holdfast/src/operator/advice.ts';
import type { JobAction } from '../../holdfast/src/operator/console/protocol.ts';
import type { Outcome } from '../../holdfast/src/operator/repairs.ts';
import type { RunOutcome } from '../../holdfast/src/operator/schedules.ts';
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
    const show = (mayChange: boolean): void => {
      isAllowed.value = mayChange;
    };
    read('may-change', {}).then(show, () => show(false));
  }, []);
  if (isAllowed.value) return <>{props.children}</>;
  const option = about.value?.isCommand ? '--allow-actions' : 'allowActions';
  const rejection = `This console is read-only. To ${props.hidesData ? 'see data and ' : ''}make changes, use ${option}.`;
  return isAllowed.value === false ? <p class="faint">{rejection}</p> : null;
}

/** Returns the last action's outcome as a message, and a function that starts an action. */
export function useAction(): [string, (send: () => Promise<string>) => Promise<void>] {
  const outcome = useSignal('');
  const start = async (send: () => Promise<string>): Promise<void> => {
    outcome.value = '…';
    outcome.value = await send().catch(errorMessage);
  };
  return [outcome.value, start];
}

/** Sends an action to the server, and returns the message that describes its outcome. */
export async function repair(
  action: JobAction | 'run',
  query: Query,
  body?: string,
): Promise<string> {
  return ((await act(action, query, body)) as Outcome).text;
}

interface ActionProps {
  readonly label: string;
  readonly action: JobAction | 'run';
  readonly query: Query;
  readonly warning?: string | undefined;
  readonly start: ReturnType<typeof useAction>[1];
}

/**
 * A button that sends an action. If you pass a `warning`, it asks for confirmation first. The
 * Confirm button appears in a different place, so a double click can't press it.
 */
export function ActionButton(
  props: ActionProps & { readonly onOutcome?: (outcome: Outcome) => void },
): JSX.Element {
  const isAsking = useSignal(false);
  const toggle = (): void => {
    isAsking.value = !isAsking.value;
  };
  const send = (): void => {
    isAsking.value = false;
    void props.start(async () => {
      const outcome = (await act(props.action, props.query)) as Outcome;
      props.onOutcome?.(outcome);
      return outcome.text;
    });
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

/**
 * A button that retries failed jobs in bulk. If it skips any because of their ordering keys, a
 * second button offers to include them.
 */
export function BulkRetryButton(props: ActionProps): JSX.Element {
  const skipped = useSignal({ count: 0, filter: props.query });
  const remember = (outcome: Outcome): void => {
    // Remember which run was retried, because its schedule may start a newer run before the user
    // clicks the second button.
    const filter =
      props.action === 'run'
        ? { parentName: props.query.name!, parentId: (outcome as RunOutcome).id }
        : props.query;
    skipped.value = { count: outcome.skipped?.orderingKey ?? 0, filter };
  };
  const { count, filter } = skipped.value;
  return (
    <>
      <ActionButton {...props} onOutcome={remember} />
      {count > 0 && (
        <ActionButton
          label={`Retry ${countNoun(count, 'job')} with an ordering key`}
          action="retry-failed"
          query={{ ...filter, includeOrdered: 'true' }}
          warning={OUT_OF_ORDER}
          start={props.start}
          onOutcome={() => {
            skipped.value = { count: 0, filter };
          }}
        />
      )}
    </>
  );
}
