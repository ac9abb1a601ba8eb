#!/bin/sh
# Creates a tenant for each customer and enables authentication. The passwords are saved in this
# folder.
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
