/** Values that a callback might throw, and that break code which expects an ordinary `Error`. */
import * as fc from 'fast-check';

/** The properties that Holdfast reads to describe or classify an error. */
const PROPERTIES = [
  ...['name', 'message', 'code', 'status', 'constraint', 'constructor', 'toString', 'valueOf'],
  ...['cause', 'original', 'meta', 'driverAdapterError', 'originalCode', 'originalMessage'],
  ...['severity', 'detail', 'sql', 'errno', 'errcode', 'hasErrorLabel'],
];
/** Valid JSON that throws when it's converted to a string or a number. */
const UNPRINTABLE = { toString: 0, valueOf: 0 };

function explode(): never {
  throw new Error('this value must not be touched');
}

function revokedProxy(): object {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  return proxy;
}

function withThrowingGetters(target: object, names: readonly string[]): object {
  for (const name of names) Object.defineProperty(target, name, { get: explode });
  return target;
}

function errorWith(properties: object): Error {
  return Object.assign(new Error('rejected'), properties);
}

function cyclicError(): Error {
  const error = new Error('rejected');
  return Object.assign(error, { cause: error });
}

/**
 * Each value is wrapped in a function, because resolving a promise with a revoked proxy, or
 * printing one, would break the test itself.
 */
export const HOSTILE_VALUES: Readonly<Record<string, () => unknown>> = {
  'a JSON response as the cause': () => errorWith({ cause: { name: UNPRINTABLE, message: 'no' } }),
  'a JSON response as the properties': () =>
    errorWith({ message: UNPRINTABLE, code: UNPRINTABLE, hasErrorLabel: 0 }),
  'a fake HoldfastError': () =>
    errorWith({ name: 'HoldfastError', code: 'in-doubt', message: UNPRINTABLE }),
  'an object without a prototype': () => Object.create(null),
  'a symbol': () => Symbol('rejected'),
  'a bigint': () => 1n,
  undefined: () => undefined,
  null: () => null,
  'throwing getters': () => withThrowingGetters(new Error('rejected'), PROPERTIES),
  'a revoked proxy': revokedProxy,
  'a cycle': cyclicError,
  'a huge message': () => new Error('😀'.repeat(1_000_000)),
  'a lone surrogate and a NUL': () => new Error('\ud83d \0'),
};

/**
 * Generates random hostile values. Each is wrapped in a function, because fast-check inspects the
 * values that it generates.
 */
export const hostileValue: fc.Arbitrary<() => unknown> = fc.letrec<{ thrown: () => unknown }>(
  (tie) => {
    const name = fc.constantFrom(...PROPERTIES);
    const plain = fc.oneof(
      fc.constantFrom<unknown>(UNPRINTABLE, explode, 'HoldfastError', 'in-doubt', 'HF001', 112),
      fc.jsonValue({ maxDepth: 2 }),
      // Cutting off the first code unit may split a surrogate pair.
      fc.string({ unit: 'binary' }).map((text) => text.slice(1)),
    );
    const properties = fc
      .array(fc.tuple(name, tie('thrown')), { maxLength: 6 })
      .map((entries) => () => Object.fromEntries(entries.map(([key, create]) => [key, create()])));
    return {
      thrown: fc.oneof(
        { maxDepth: 3 },
        fc.oneof(
          fc.constantFrom(...Object.values(HOSTILE_VALUES)),
          plain.map((value) => () => value),
        ),
        properties,
        properties.map((create) => () => errorWith(create())),
        fc
          .uniqueArray(name)
          .map((names) => () => withThrowingGetters(new Error('rejected'), names)),
      ),
    };
  },
).thrown;
