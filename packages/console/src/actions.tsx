/** What the buttons that change something have in common. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { errorMessage } from '../../holdfast/src/model/errors.ts';
import { about, isServer, read } from './api.ts';

/** Shows its children only to users that may change the named thing. */
export function IfAllowed(props: {
  readonly kind: 'lock' | 'schedule' | 'job' | 'effect';
  readonly name: string;
  readonly children: ComponentChildren;
}): JSX.Element {
  const { kind, name } = props;
  const isAllowed = useSignal<boolean | undefined>(undefined);
  useEffect(() => {
    const show = (answer: boolean): void => {
      isAllowed.value = answer;
    };
    read('may-change', { kind, name }).then(show, () => show(false));
  }, [kind, name]);
  if (isAllowed.value) return <>{props.children}</>;
  const option = about.value?.url ? '--allow-actions' : 'allowActions';
  const refusal = `You may not change this ${kind}${isServer.value ? '' : `: that needs ${option}`}.`;
  return <p class="faint">{isAllowed.value === false && refusal}</p>;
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
