/*
 * What accel/kvm/kvm-all.c calls to keep KVM's dirty log complete
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_KVM_HOOKS_H
#define MIGRATION_FALCON_KVM_HOOKS_H

/* falcon-kvm-gate.c */

/* Around each ioctl of a vCPU.  Leaving keeps errno. */
void falcon_kvm_enter(CPUState *cpu);
void falcon_kvm_leave(CPUState *cpu);

/* From its return until the caller drops the big QEMU lock, no vCPU is in KVM. */
void falcon_kvm_exclude_vcpus(void);

/* falcon-kvm-rings.c */

/* Before the rings are collected.  Returns false if entries were lost. */
bool falcon_rings_check(void);

/* Returns false if pages of the collected @entries may still be writable. */
bool falcon_rings_reset(uint64_t entries);

#endif /* MIGRATION_FALCON_KVM_HOOKS_H */
