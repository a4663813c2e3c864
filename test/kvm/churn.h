// The load of probe.c.
//
// SPDX-License-Identifier: Apache-2.0
#pragma once

// Starts it if it does not run yet, and prints its rounds on memory and on each
// disk.
void Churn();
