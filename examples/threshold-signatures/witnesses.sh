#!/bin/sh
# Runs the witnesses that you name, each with its own share: sh witnesses.sh w1 w2 w3
for name in "$@"; do
  arguments="$arguments trial/$name --share trial/$name.share"
done
exec holdfast witness run $arguments --policy trial/witnesses.policy
