/** What a batch must lock. The database knows the names of existing claims. */
import type { ClaimId, Operation } from '../contract.ts';

interface Footprint {
  readonly names: readonly string[];
  readonly keys: readonly string[];
  readonly ids: readonly ClaimId[];
}

export function findFootprint(operations: readonly Operation[]): Footprint {
  const names: string[] = [];
  const keys: string[] = [];
  const ids: ClaimId[] = [];
  for (const operation of operations) {
    switch (operation.type) {
      case 'claim':
        names.push(...operation.names);
        break;
      case 'release':
      case 'proclaim':
        ids.push(operation.id);
        break;
      case 'move':
      case 'break':
        names.push(operation.hold.name);
        break;
      case 'write':
        names.push(...operation.holds.map(({ name }) => name));
        keys.push(...[...operation.expect, ...operation.changes].map(({ key }) => key));
    }
  }
  return { names, keys, ids };
}
