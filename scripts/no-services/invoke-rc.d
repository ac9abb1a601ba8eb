#!/bin/sh
# A no-op, so that installing a package doesn't start or stop services. See packages.mjs.
