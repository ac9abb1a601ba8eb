// Defines the tables, both for Drizzle and in SQL. A larger application would generate the SQL with
// drizzle-kit.
import { integer, pgTable, text, timestamp } from 'drizzle-orm/pg-core';

export const SEATS = [...'ABCD'].flatMap((row) => [...'12345678'].map((number) => row + number));

export const bookings = pgTable('bookings', {
  seat: text().notNull(),
  customer: text().notNull(),
});

export const reports = pgTable('reports', {
  at: timestamp({ withTimezone: true }).notNull(),
  booked: integer().notNull(),
  replica: text().notNull(),
});

export const CREATE_TABLES = `
  create table if not exists bookings (seat text not null, customer text not null);
  create table if not exists reports (at timestamptz not null, booked int not null, replica text not null)`;
