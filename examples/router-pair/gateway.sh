#!/bin/sh
# Assigns the gateway address to this router for as long as it's the leader. Run it as root.
: "${HOLDFAST_URL:?name all three machines: etcd://10.0.0.2:2379,10.0.0.3:2379,10.0.0.4:2379}"
: "${ADDRESS:?name the shared address: 10.0.0.1/24 dev eth0}"
exec holdfast lead gateway --ttl 6s --address "$ADDRESS"
