/**
 * Some primitives store their data in the lock backend itself. If the backend loses that data, a
 * guard can't compensate, so they require a durable backend.
 */
import type { Backend } from '../../backend/contract.ts';
import { HoldfastError } from '../../model/errors.ts';

const HARMS = {
  unique: 'a name could get two owners',
  counter: 'a number could be issued twice',
  stock: 'units could be handed out twice',
  cell: 'a value could revert to an earlier one',
  transact: 'a committed transaction could be undone',
};

/** Throws `unsupported` unless the backend can keep such data, or the user has accepted the risk of losing it. */
export function ensureDurable({ properties }: Backend, primitive: keyof typeof HARMS): void {
  if (properties.allowsPermanentRecords) return;
  const problem =
    properties.permanentRecordsProblem ??
    `${properties.name} can lose acknowledged writes, so ${HARMS[primitive]}. Keep this data in your database, or accept the risk by connecting with { backend: { acceptLoss: true } }.`;
  throw new HoldfastError('unsupported', `locks.${primitive}(): ${problem}`);
}
