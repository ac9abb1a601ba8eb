#!/bin/sh
# Starts, stops and restarts no service. See packages.mjs.
