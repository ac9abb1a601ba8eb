// Reserves a lamp. Medusa's service checks the stock and writes, and knows nothing of Holdfast.
import { close, inventory, locking } from './shop.ts';

const [lamp] = await inventory.listInventoryItems({ sku: 'lamp' });
const item = { inventory_item_id: lamp!.id, location_id: 'store', quantity: 1 };

try {
  // The timeout is longer than the 10 s after which a frozen holder loses its lock.
  await locking.execute(lamp!.id, () => inventory.createReservationItems(item), { timeout: 30 });
  console.log('gets a lamp');
} catch (error) {
  console.log(`gets no lamp: ${(error as Error).message}`);
}
await close();
