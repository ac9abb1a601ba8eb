/**
 * The record that stores the private key of a witness or a certified log. It's excluded from
 * backups and copies.
 */
export const SIGNER_KEY = '.holdfast/signer';
