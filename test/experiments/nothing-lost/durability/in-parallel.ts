/** Calls `callback` on every item, with at most `atOnce` calls running at a time. */
export async function inParallel<T>(
  items: Iterable<T>,
  callback: (item: T) => Promise<void>,
  atOnce = 2,
): Promise<void> {
  const rest = items[Symbol.iterator]();
  const worker = async (): Promise<void> => {
    for (let next = rest.next(); !next.done; next = rest.next()) await callback(next.value);
  };
  await Promise.all(Array.from({ length: atOnce }, worker));
}
