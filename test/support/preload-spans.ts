/**
 * Registers an OpenTelemetry SDK that writes each span's name to standard error. Load it with `node
 * --import`.
 */
import { trace } from '@opentelemetry/api';
import { SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';

const exporter = {
  export(spans: readonly { readonly name: string }[], done: (result: { code: number }) => void) {
    for (const { name } of spans) process.stderr.write(`span ${name}\n`);
    done({ code: 0 });
  },
  shutdown: () => Promise.resolve(),
};

trace.setGlobalTracerProvider(
  new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
);
