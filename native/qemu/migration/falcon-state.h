/*
 * The file of falcon-save-state: what its writer and its reader share
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 */

#ifndef MIGRATION_FALCON_STATE_H
#define MIGRATION_FALCON_STATE_H

#define STATE_MAGIC "FALCVMST"
#define STATE_VERSION 1
#define STATE_HEADER_BYTES 24
#define STATE_CHECKSUM_AT 12
#define STATE_CHECKED_FROM 16
#define STRING_MAX 255
#define PAGE_BYTES 4096

/* CRC32C */
uint32_t falcon_state_checksum(const uint8_t *data, size_t len);

bool falcon_is_video_ram(RAMBlock *rb);

/*
 * The three parts of the file.  The head lacks its checksum and length.
 *
 * @places, if not NULL, gets a uint32_t for each page of each block: its offset
 * in @out, or 0 if it is not listed.  All pages of video RAM are listed then,
 * so that drawing moves nothing in the file.
 */
void falcon_state_put_head(GByteArray *out, const RAMBlock *main_ram);
void falcon_state_put_blocks(GByteArray *out, const RAMBlock *main_ram,
                             GArray *places);
bool falcon_state_put_devices(GByteArray *out, Error **errp);

/* falcon-omitted.c: behind QEMU's device state.  Loading returns 0 or -errno. */
void falcon_omitted_save(QEMUFile *f);
int falcon_omitted_load(QEMUFile *f);

#endif /* MIGRATION_FALCON_STATE_H */
