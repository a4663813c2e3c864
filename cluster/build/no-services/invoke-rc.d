#!/bin/sh
# cluster/setup puts this directory first on dpkg's PATH, so that packages neither start nor enable their services.
# Unlike a policy-rc.d, it changes no file of the system, and affects no other installation.
exit 0
