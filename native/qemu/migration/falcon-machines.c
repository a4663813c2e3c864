/*
 * Ubuntu's names of machine types
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * A migration needs the same name on both sides.  Listed are the types that
 * Ubuntu's patch define-ubuntu-machine-types makes from one of QEMU's with no
 * other change.  src/lib/machine-types.ts has the same table.
 */

#include "qemu/osdep.h"
#include "hw/boards.h"

typedef struct Version {
    int major, minor;
} Version;

static const struct {
    const char *release;
    Version i440fx, q35;
} ubuntu[] = {
    { "bionic", { 2, 11 }, { 2, 11 } },
    { "focal", { 4, 0 }, { 4, 2 } },
    { "groovy", { 5, 0 }, { 5, 0 } },
    { "hirsute", { 5, 2 }, { 5, 2 } },
    { "impish", { 6, 0 }, { 6, 0 } },
    { "jammy", { 6, 2 }, { 6, 2 } },
    { "kinetic", { 7, 0 }, { 7, 0 } },
    { "lunar", { 7, 2 }, { 7, 2 } },
    { "mantic", { 8, 0 }, { 8, 0 } },
    { "noble", { 8, 2 }, { 8, 2 } },
    { "oracular", { 9, 0 }, { 9, 0 } },
    { "plucky", { 9, 2 }, { 9, 1 } },
};

static void copy_class_init(ObjectClass *oc, void *data)
{
    MachineClass *mc = MACHINE_CLASS(oc);
    MachineClass *original = MACHINE_CLASS(object_class_get_parent(oc));
    guint i;

    /* All else is inherited, but each class begins with an empty list. */
    for (i = 0; i < original->compat_props->len; i++) {
        g_ptr_array_add(mc->compat_props,
                        g_ptr_array_index(original->compat_props, i));
    }
    mc->alias = NULL;
    mc->is_default = false;
}

static void register_copy(const char *chipset, const char *release, Version of)
{
    g_autofree char *name =
        g_strdup_printf("pc-%s-%s" TYPE_MACHINE_SUFFIX, chipset, release);
    g_autofree char *parent = g_strdup_printf(
        "pc-%s-%d.%d" TYPE_MACHINE_SUFFIX, chipset, of.major, of.minor);
    const TypeInfo info = {
        .name = name,
        .parent = parent,
        .class_init = copy_class_init,
    };

    /* 7.2 is the last release of QEMU 7. */
    if (of.major <= QEMU_VERSION_MAJOR) {
        type_register_static(&info);
    }
}

static void register_types(void)
{
    size_t i;

    for (i = 0; i < ARRAY_SIZE(ubuntu); i++) {
        register_copy("i440fx", ubuntu[i].release, ubuntu[i].i440fx);
        register_copy("q35", ubuntu[i].release, ubuntu[i].q35);
    }
}

type_init(register_types)
