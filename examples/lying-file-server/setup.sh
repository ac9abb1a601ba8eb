#!/bin/sh
# Creates four witnesses for local testing, and a log for the orders' metadata.
set -e
holdfast witness trial trial "$@"
cd trial
holdfast witness key orders.key --name example.com/orders
holdfast witness sequencer start --policy witnesses.policy --key orders.key --lock 'orders/{name}' >> witnesses.policy
