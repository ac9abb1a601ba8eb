#!/bin/sh
# Gives each customer a tenant, and turns logins on. The passwords stay in this folder.
set -eu
umask 077

for name in root bakery florist; do
  [ -f "$name.password" ] || node -p 'crypto.randomUUID()' > "$name.password"
done

holdfast server user add root < root.password
holdfast server user grant root root
holdfast server tenant add bakery < bakery.password
holdfast server tenant add florist < florist.password
holdfast server user auth-enable
