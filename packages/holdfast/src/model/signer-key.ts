/** The record with the private key of a witness or a certified log. Backups and copies leave it out. */
export const SIGNER_KEY = '.holdfast/signer';
