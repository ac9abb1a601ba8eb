#!/bin/sh
# Creates four witnesses, and splits a threshold key so that any three of them can sign.
set -e
holdfast witness trial trial "$@" > /dev/null
holdfast witness deal trial/witnesses.policy --save dealer >> trial/witnesses.policy

# In production, each share goes to its own witness's machine and nowhere else.
cp dealer/*.share trial

# Anyone with three shares can forge a certificate, so the dealer must not keep them.
rm -r dealer
