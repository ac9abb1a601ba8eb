/** Some primitives keep their data in the backend itself, so no guard can make up for its loss. */
import type { Backend } from '../../backend/contract.ts';
import { HoldfastError } from '../../model/errors.ts';

const HARMS = {
  unique: 'a name could get two owners',
  counter: 'a number could be given twice',
  stock: 'units could be handed out twice',
  cell: 'a value could go back to an earlier one',
  transact: 'a committed transaction could be undone',
};

/** Errors: `unsupported`. */
export function ensureDurable({ properties }: Backend, primitive: keyof typeof HARMS): void {
  if (properties.allowsPermanentRecords) return;
  const text = `locks.${primitive}(): ${properties.name} can forget acknowledged writes, so ${HARMS[primitive]}. Keep this data in your database, or connect with { backend: { acceptLoss: true } }`;
  throw new HoldfastError('unsupported', text);
}
