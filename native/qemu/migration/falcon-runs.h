/*
 * A set of pages as the runs of equal words in its bitmap
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A set is a GArray of FalconWordRun, in ascending order.  It costs what was
 * written, however large the RAM and the disks are.
 */

#ifndef MIGRATION_FALCON_RUNS_H
#define MIGRATION_FALCON_RUNS_H

#include "qemu/bitops.h"
#include "qemu/host-utils.h"

/* Files have the layout of this struct only on such a host. */
QEMU_BUILD_BUG_ON(HOST_BIG_ENDIAN || HOST_LONG_BITS != 64);

typedef struct FalconWordRun {
    uint32_t first;
    uint32_t count;
    uint64_t bits;
} FalconWordRun;

typedef void FalconPagesFunc(uint64_t first, uint64_t count, void *opaque);

static inline GArray *falcon_runs_new(void)
{
    return g_array_new(false, false, sizeof(FalconWordRun));
}

/* No page of @runs may lie behind these. */
static inline void falcon_runs_add_words(GArray *runs, uint64_t first,
                                         uint64_t count, uint64_t bits)
{
    FalconWordRun run = { .first = first, .count = count, .bits = bits };
    FalconWordRun *last = runs->len ?
        &g_array_index(runs, FalconWordRun, runs->len - 1) : NULL;

    if (last && last->first == first) {
        last->bits |= bits;
    } else if (last && last->first + last->count == first &&
               last->bits == UINT64_MAX && bits == UINT64_MAX) {
        last->count += count;
    } else {
        g_array_append_val(runs, run);
    }
}

static inline void falcon_runs_add_pages(GArray *runs, uint64_t page,
                                         uint64_t count)
{
    while (count) {
        uint64_t pages = MIN(count, 64 - page % 64);
        uint64_t words = pages == 64 ? count / 64 : 1;

        falcon_runs_add_words(runs, page / 64, words,
                              MAKE_64BIT_MASK(page % 64, pages));
        page += pages * words;
        count -= pages * words;
    }
}

static inline void falcon_word_for_each(uint64_t first_page, uint64_t bits,
                                        FalconPagesFunc *func, void *opaque)
{
    while (bits) {
        int from = ctz64(bits);
        int count = cto64(bits >> from);

        func(first_page + from, count, opaque);
        bits &= ~MAKE_64BIT_MASK(from, count);
    }
}

/* Only runs of full words are longer than one. */
static inline void falcon_runs_for_each(const GArray *runs,
                                        FalconPagesFunc *func, void *opaque)
{
    guint i;

    for (i = 0; i < runs->len; i++) {
        const FalconWordRun *run = &g_array_index(runs, FalconWordRun, i);

        if (run->count > 1) {
            func(run->first * 64ULL, run->count * 64ULL, opaque);
        } else {
            falcon_word_for_each(run->first * 64ULL, run->bits, func, opaque);
        }
    }
}

#endif /* MIGRATION_FALCON_RUNS_H */
