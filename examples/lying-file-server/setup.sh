#!/bin/sh
# Makes four witnesses for a trial, and a log for the metadata of the orders.
set -e
holdfast witness trial trial "$@"
cd trial
holdfast witness key orders.key --name example.com/orders
holdfast witness sequencer start --policy witnesses.policy --key orders.key --lock 'orders/{name}' >> witnesses.policy
