// Creates Medusa's tables and adds one lamp to the inventory.
import { close, inventory, medusa } from './shop.ts';

await medusa.runMigrations();
const { id } = await inventory.createInventoryItems({ sku: 'lamp' });
await inventory.createInventoryLevels({
  inventory_item_id: id,
  location_id: 'store',
  stocked_quantity: 1,
});
await close();
