/*
 * The permanent state of a TPM, on a disk that the guest does not see
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_TPM_H
#define MIGRATION_FALCON_TPM_H

/* Returns false if there is no block node @name, or it is open already. */
bool falcon_tpm_open(const char *name, DeviceState *tpm);
bool falcon_tpm_is_open(void);

/*
 * Read the newest state, which is empty for a new TPM.  It is valid until the
 * next call of any function here.  Returns false if the disk is damaged.
 */
bool falcon_tpm_read(uint8_t **state, uint32_t *bytes);

/* A command begins.  Checkpoints and stops wait until it has ended. */
void falcon_tpm_begin(void);

/*
 * It ends: @state is made durable if it differs from the disk's, and then
 * @done is called.  A write error stops the guest, as on its other disks.
 */
void falcon_tpm_end(const uint8_t *state, uint32_t bytes,
                    void (*done)(void *opaque), void *opaque);

/* Both of these, before the guest runs.  falcond may have written the disk. */
void falcon_tpm_sync(const uint8_t *state, uint32_t bytes);

#endif /* MIGRATION_FALCON_TPM_H */
