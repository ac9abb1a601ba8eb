/** The type of objects that belong to a database client. Only bridges and drivers may look into them. */

// biome-ignore lint/suspicious/noExplicitAny: clients, transactions and results belong to libraries that are not imported.
export type Foreign = any;
