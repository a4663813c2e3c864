/*
 * Arrays of plain integers in device state, converted as a whole
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * Each virtio device saves 1024 queues twice, whether it has them or not, and
 * the VMState interpreter makes several calls for each of their members.  Here
 * an element's description is read once, and each member is then converted for
 * many elements in one loop.  The bytes are the same.
 */

#include "qemu/osdep.h"
#include "migration/vmstate.h"
#include "qemu/bswap.h"
#include "qemu/cutils.h"
#include "falcon-hooks.h"
#include "qemu-file.h"

#define ELEMENTS_MIN 16
#define MEMBERS_MAX 16
#define BATCH_ELEMENTS 128

typedef enum { PADDING, FLAG, U8, U16, U32, U64, KIND_COUNT } Kind;

static const struct {
    const VMStateInfo *info;
    size_t bytes;
} kinds[KIND_COUNT] = {
    [PADDING] = { &vmstate_info_unused_buffer, 1 },
    [FLAG] = { &vmstate_info_bool, 1 },
    [U8] = { &vmstate_info_uint8, 1 },
    [U16] = { &vmstate_info_uint16, 2 },
    [U32] = { &vmstate_info_uint32, 4 },
    [U64] = { &vmstate_info_uint64, 8 },
};

typedef struct Member {
    Kind kind;
    size_t offset;
    size_t saved_at;
} Member;

typedef struct Element {
    Member members[MEMBERS_MAX];
    int count;
    size_t saved_bytes;
} Element;

static bool add_member(Element *element, const VMStateField *field,
                       size_t offset)
{
    Kind kind;

    for (kind = 0; kind < KIND_COUNT && element->count < MEMBERS_MAX; kind++) {
        if (field->info == kinds[kind].info &&
            field->size == kinds[kind].bytes) {
            element->members[element->count++] =
                (Member) { kind, offset, element->saved_bytes };
            element->saved_bytes += field->size;
            return true;
        }
    }
    return false;
}

static bool add_struct(Element *element, const VMStateDescription *vmsd)
{
    const VMStateField *field;
    int i;

    if (vmsd->pre_save || vmsd->post_save || vmsd->pre_load ||
        vmsd->post_load || vmsd->subsections) {
        return false;
    }
    for (field = vmsd->fields; field->name; field++) {
        if (field->field_exists || field->version_id > vmsd->version_id ||
            (field->flags & ~(VMS_SINGLE | VMS_ARRAY | VMS_BUFFER))) {
            return false;
        }
        for (i = 0; i < (field->flags & VMS_ARRAY ? field->num : 1); i++) {
            if (!add_member(element, field, field->offset + i * field->size)) {
                return false;
            }
        }
    }
    return true;
}

static bool describe(Element *element, const VMStateField *field, int count)
{
    if (count < ELEMENTS_MIN ||
        (field->flags & (VMS_ARRAY_OF_POINTER | VMS_VSTRUCT | VMS_VBUFFER))) {
        return false;
    }
    element->count = 0;
    element->saved_bytes = 0;
    return field->flags & VMS_STRUCT ? add_struct(element, field->vmsd)
                                     : add_member(element, field, 0);
}

/* Between the host's byte order and big-endian, in either direction. */
static void convert(Kind kind, uint8_t *to, size_t to_step,
                    const uint8_t *from, size_t from_step, int count)
{
#define FOR_EACH_ELEMENT for (; count--; to += to_step, from += from_step)
    switch (kind) {
    case FLAG:
        FOR_EACH_ELEMENT {
            *to = *from != 0;
        }
        break;
    case U8:
        FOR_EACH_ELEMENT {
            *to = *from;
        }
        break;
    case U16:
        FOR_EACH_ELEMENT {
            stw_be_p(to, lduw_he_p(from));
        }
        break;
    case U32:
        FOR_EACH_ELEMENT {
            stl_be_p(to, ldl_he_p(from));
        }
        break;
    case U64:
        FOR_EACH_ELEMENT {
            stq_be_p(to, ldq_he_p(from));
        }
        break;
    default:
        break;
    }
#undef FOR_EACH_ELEMENT
}

static void put_batch(QEMUFile *f, const Element *element, uint8_t *first,
                      int count, int stride, uint8_t *saved)
{
    bool unused = buffer_is_zero(first, (size_t)count * stride);
    int i;

    memset(saved, 0, count * element->saved_bytes);
    for (i = 0; i < element->count && !unused; i++) {
        const Member *member = &element->members[i];

        convert(member->kind, saved + member->saved_at, element->saved_bytes,
                first + member->offset, stride, count);
    }
    qemu_put_buffer(f, saved, count * element->saved_bytes);
}

static void get_batch(QEMUFile *f, const Element *element, uint8_t *first,
                      int count, int stride, uint8_t *saved)
{
    size_t bytes = count * element->saved_bytes;
    int i;

    if (qemu_get_buffer(f, saved, bytes) != bytes) {
        qemu_file_set_error(f, -EIO);
        return;
    }
    for (i = 0; i < element->count; i++) {
        const Member *member = &element->members[i];

        convert(member->kind, first + member->offset, stride,
                saved + member->saved_at, element->saved_bytes, count);
    }
}

static bool in_batches(typeof(put_batch) *batch, QEMUFile *f,
                       const VMStateField *field, uint8_t *first, int count,
                       int stride)
{
    g_autofree uint8_t *saved = NULL;
    Element element;
    int done;

    if (!describe(&element, field, count)) {
        return false;
    }
    saved = g_malloc(MIN(count, BATCH_ELEMENTS) * element.saved_bytes);
    for (done = 0; done < count; done += BATCH_ELEMENTS) {
        batch(f, &element, first + (size_t)done * stride,
              MIN(count - done, BATCH_ELEMENTS), stride, saved);
    }
    return true;
}

bool falcon_put_array(QEMUFile *f, const VMStateField *field, void *first,
                      int count, int stride)
{
    return in_batches(put_batch, f, field, first, count, stride);
}

bool falcon_get_array(QEMUFile *f, const VMStateField *field, void *first,
                      int count, int stride)
{
    return in_batches(get_batch, f, field, first, count, stride);
}
