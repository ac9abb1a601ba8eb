// Reserves a lamp. Medusa's inventory service checks the stock and saves the reservation without
// knowing about Holdfast.
import { close, inventory, locking } from './shop.ts';

const [lamp] = await inventory.listInventoryItems({ sku: 'lamp' });
const item = { inventory_item_id: lamp!.id, location_id: 'store', quantity: 1 };

try {
  // Wait longer than the 10 seconds that it takes for a frozen holder's lock to expire.
  await locking.execute(lamp!.id, () => inventory.createReservationItems(item), { timeout: 30 });
  console.log('gets a lamp');
} catch (error) {
  console.log(`gets no lamp: ${(error as Error).message}`);
}
await close();
