import { expect, test } from 'vitest';
import { ConnectionLimit } from './connection-limit.ts';
import { networkOf, siteOf } from './network.ts';

test('IPv6 addresses count by their /64 network, IPv4 addresses by themselves', () => {
  expect(networkOf('192.0.2.7')).toBe('192.0.2.7');
  expect(networkOf('::ffff:192.0.2.7')).toBe('192.0.2.7');
  expect(networkOf('2001:db8:1:2:3:4:5:6')).toBe('2001:db8:1:2');
  expect(networkOf('2001:0db8:1:2::9')).toBe('2001:db8:1:2');
  expect(networkOf('2001:db8::9')).toBe('2001:db8:0:0');
  expect(networkOf('fe80::1%eth0')).toBe('fe80:0:0:0');
  expect(networkOf('::1')).toBe('0:0:0:0');
  expect(networkOf('')).toBe('');
});

test('all loopback addresses are one network', () => {
  expect(networkOf('127.9.8.7')).toBe(networkOf('127.0.0.1'));
  expect(networkOf('::ffff:127.0.0.2')).toBe(networkOf('127.0.0.1'));
});

test('the networks of an IPv6 /48 are one site', () => {
  expect(siteOf('2001:db8:1:2::9')).toBe(siteOf('2001:db8:1:3::9'));
  expect(siteOf('2001:db8:1:2::9')).not.toBe(siteOf('2001:db8:2:2::9'));
  expect(siteOf('192.0.2.7')).toBe('192.0.2.7');
});

test('connections are limited for each network, not for each of its addresses', () => {
  const limit = new ConnectionLimit(10, 2);
  const leave = limit.enter('2001:db8:0:1::1');
  expect(limit.enter('2001:db8:0:1::2')).toBeDefined();
  expect(limit.enter('2001:db8:0:1::3')).toBeUndefined();
  expect(limit.enter('2001:db8:0:2::1')).toBeDefined();
  leave!();
  expect(limit.enter('2001:db8:0:1::3')).toBeDefined();
});
