/**
 * Turns on tracing if the process was started with an OpenTelemetry SDK
 * (`node --import ./tracing.js …`). We detect the SDK through the OpenTelemetry API's global
 * variable.
 */
import type { Tracer } from 'holdfast';
import type { Log } from '../../server/serve.ts';

/** The global variable in which version 1 of the API stores the registered SDK. */
const API_GLOBAL = Symbol.for('opentelemetry.js.api.1');

export async function tracerOfProcess(log: Log): Promise<Tracer | undefined> {
  const registered: unknown = Reflect.get(globalThis, API_GLOBAL);
  if (typeof registered !== 'object' || registered === null || !('trace' in registered)) {
    return undefined;
  }
  try {
    const { openTelemetry } = await import('holdfast/opentelemetry');
    log('info', 'tracing with OpenTelemetry');
    return openTelemetry();
  } catch (error) {
    const reason = (error as Error).message;
    log(
      'warn',
      "Tracing is off because @opentelemetry/api couldn't be loaded. Install it alongside holdfast.",
      { reason },
    );
    return undefined;
  }
}
