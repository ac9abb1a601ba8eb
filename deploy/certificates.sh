#!/bin/sh
# Creates a certificate authority (CA), plus a server and a client certificate that are valid for a
# year. Run it again to renew both certificates with the same CA.
set -eu
[ $# -ge 1 ] || { echo "usage: $0 DIRECTORY [HOST_NAME...]" >&2; exit 64; }

# The top-level directory's permissions protect the keys. Its subdirectories have to be readable by
# any container that mounts them.
install -d -m 700 "$1"
cd "$1"
shift

create() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"
}

issue() {
  role=$1
  shift
  install -d -m 755 "$role"
  create -subj "/CN=holdfast-$role" -days 365 -CA ca.crt -CAkey ca.key -keyout "$role/tls.key" -out "$role/tls.crt" \
    -addext basicConstraints=CA:FALSE -addext "extendedKeyUsage=${role}Auth" "$@"
  cp ca.crt "$role"
  chmod 644 "$role"/*
}

names=DNS:localhost,IP:127.0.0.1
for name; do names=$names,DNS:$name; done
[ -f ca.key ] || create -subj /CN=holdfast-ca -days 3650 -keyout ca.key -out ca.crt
issue server -addext "subjectAltName=$names"
issue client
