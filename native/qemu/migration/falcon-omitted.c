/*
 * Device state that a guest can set, and QEMU's migration omits
 *
 * Copyright (c) 2026 The Falcon authors
 *
 * SPDX-License-Identifier: GPL-2.0-or-later
 *
 * It follows the end mark of QEMU's own device state.  A migration to or from
 * libvirt does not have it.  Numbers are big-endian, as in the state before it.
 *
 *   magic    u32
 *   records  u32, then of each: u8 and as many bytes, the device's address;
 *            u32 and as many u32, its words
 *   end      the footer of QEMU's last section and the end mark, repeated for
 *            readers that look for them (src/transfer/device-state.ts)
 *
 * A later release may add records, and words at the end of a record.
 */

#include "qemu/osdep.h"
#include "hw/qdev-core.h"
#include "hw/scsi/scsi.h"
#include "hw/usb.h"
#include "hw/usb/desc.h"
#include "hw/virtio/virtio-blk.h"
#include "hw/virtio/virtio-gpu.h"
#include "hw/virtio/virtio-scsi.h"
#include "net/falcon-compat.h"
#include "qapi/error.h"
#include "qemu/notify.h"
#include "system/block-backend.h"
#include "falcon.h"
#include "falcon-hooks.h"
#include "falcon-state.h"
#include "qemu-file.h"

#if QEMU_VERSION_MAJOR >= 10
#include "hw/ide/ide-bus.h"
#else
#include "hw/ide/internal.h"
#endif

#define MAGIC 0x464d4f52        /* "FMOR" */
/* Room for the largest frame of a NIC. */
#define WORDS_MAX 32768
#define SMART_LOG_BYTES 512
#define SMART_LOG_ENTRIES 21

/* One function for each kind of device both saves and loads its words. */
struct FalconWords {
    bool loading;
    unsigned int count;         /* when loading: how many the record has */
    unsigned int next;
    uint32_t *values;
};
typedef FalconWords Words;

static uint32_t record_values[WORDS_MAX];

/* Saves @value and returns it, or returns the loaded one. */
static uint32_t word(Words *words, uint32_t value)
{
    unsigned int at = words->next++;

    if (!words->loading) {
        assert(at < WORDS_MAX);
        words->values[at] = value;
    }
    return words->loading && at >= words->count ? value : words->values[at];
}

uint32_t falcon_word(FalconWords *words, uint32_t value)
{
    return word(words, value);
}

void falcon_word_bytes(FalconWords *words, uint8_t *bytes, size_t count)
{
    size_t at;

    for (at = 0; at < count; at += sizeof(uint32_t)) {
        size_t length = MIN(count - at, sizeof(uint32_t));
        uint8_t piece[sizeof(uint32_t)] = {};

        memcpy(piece, bytes + at, length);
        stl_be_p(piece, word(words, ldl_be_p(piece)));
        memcpy(bytes + at, piece, length);
    }
}

bool falcon_words_load(const FalconWords *words)
{
    return words->loading;
}

#define PASS_FIELD(words, field) ((field) = word(words, field))

static void write_cache(Words *words, BlockBackend *blk)
{
    blk_set_enable_write_cache(blk, word(words, blk_enable_write_cache(blk)));
    blk_set_cache_unknown(blk, word(words, blk_cache_is_unknown(blk)));
}

static void virtio_blk_words(Words *words, Object *device)
{
    write_cache(words, VIRTIO_BLK(device)->blk);
}

static void virtio_scsi_words(Words *words, Object *device)
{
    VirtIOSCSICommon *vs = VIRTIO_SCSI_COMMON(device);

    vs->sense_size = (uint16_t)word(words, vs->sense_size);
    vs->cdb_size = (uint8_t)word(words, vs->cdb_size);
}

static void scsi_words(Words *words, Object *device)
{
    SCSIDevice *dev = SCSI_DEVICE(device);
    uint32_t blocksize, high;

    write_cache(words, dev->conf.blk);
    blocksize = word(words, dev->blocksize);
    if (blocksize && QEMU_IS_ALIGNED(blocksize, BDRV_SECTOR_SIZE)) {
        dev->blocksize = blocksize;
    }
    high = word(words, dev->max_lba >> 32);
    dev->max_lba = deposit64(word(words, dev->max_lba), 32, 32, high);
}

/*
 * Where a read of a CD by PIO stands.  QEMU's versions count that differently,
 * so on another one the rest of the read fails, and the guest repeats it.
 */
static void atapi_position(Words *words, IDEState *s)
{
    uint32_t own = g_str_hash(QEMU_VERSION);
    bool same = word(words, own) == own;
    uint32_t lba = word(words, s->lba);
    uint32_t sector_size = word(words, s->cd_sector_size);
    uint32_t index = word(words, s->io_buffer_index);

    if (same && index <= s->io_buffer_total_len) {
        s->lba = lba;
        s->cd_sector_size = sector_size;
        s->io_buffer_index = index;
    }
}

static void smart_log(Words *words, IDEState *s)
{
    uint32_t entries = word(words, s->smart_selftest_count);

    s->smart_selftest_count = MIN(entries, SMART_LOG_ENTRIES);
    if (entries) {
        falcon_word_bytes(words, s->smart_selftest_data, SMART_LOG_BYTES);
    } else {
        memset(s->smart_selftest_data, 0, SMART_LOG_BYTES);
    }
}

static void ide_words(Words *words, Object *device)
{
    IDEDevice *dev = IDE_DEVICE(device);
    IDEBus *bus = DO_UPCAST(IDEBus, qbus, qdev_get_parent_bus(DEVICE(dev)));
    IDEState *s = &bus->ifs[dev->unit];

    write_cache(words, s->blk);
    PASS_FIELD(words, s->heads);
    PASS_FIELD(words, s->sectors);
    PASS_FIELD(words, s->reset_reverts);
    PASS_FIELD(words, s->smart_enabled);
    PASS_FIELD(words, s->smart_autosave);
    /* QEMU saves these only while they are set, and no reset clears them. */
    PASS_FIELD(words, s->events.new_media);
    PASS_FIELD(words, s->events.eject_request);
    if (s->drive_kind == IDE_CD) {
        atapi_position(words, s);
    } else {
        smart_log(words, s);
    }
}

static void usb_words(Words *words, Object *device)
{
    USBDevice *dev = USB_DEVICE(device);
    uint32_t configuration = word(words, dev->configuration);
    USBPacket packet = {};

    if (configuration != dev->configuration) {
        usb_desc_handle_control(dev, &packet,
                                DeviceOutRequest | USB_REQ_SET_CONFIGURATION,
                                configuration, 0, 0, NULL);
    }
}

static void unref_image(pixman_image_t *rectangle, void *image)
{
    pixman_image_unref(image);
}

static void show_rectangle(struct virtio_gpu_scanout *scanout,
                           pixman_image_t *image)
{
    pixman_format_code_t format = pixman_image_get_format(image);
    uint64_t x = (uint32_t)scanout->x, y = (uint32_t)scanout->y;
    int width = pixman_image_get_width(image);
    int height = pixman_image_get_height(image);
    int stride = pixman_image_get_stride(image);
    uint8_t *bits = (uint8_t *)pixman_image_get_data(image);
    pixman_image_t *rectangle;

    if (!scanout->width || x + scanout->width > width ||
        !scanout->height || y + scanout->height > height ||
        (scanout->width == width && scanout->height == height)) {
        return;
    }
    bits += y * stride + x * DIV_ROUND_UP(PIXMAN_FORMAT_BPP(format), 8);
    rectangle = pixman_image_create_bits(format, scanout->width,
                                         scanout->height, (uint32_t *)bits,
                                         stride);
    pixman_image_set_destroy_function(rectangle, unref_image,
                                      pixman_image_ref(image));
    scanout->ds = qemu_create_displaysurface_pixman(rectangle);
    pixman_image_unref(rectangle);
    dpy_gfx_replace_surface(scanout->con, scanout->ds);
}

/* QEMU saves the rectangle of a scanout, but shows the whole resource. */
static void virtio_gpu_words(Words *words, Object *device)
{
    VirtIOGPU *g = VIRTIO_GPU(device);
    struct virtio_gpu_simple_resource *res;
    uint32_t i;

    for (i = 0; words->loading && i < g->parent_obj.conf.max_outputs; i++) {
        struct virtio_gpu_scanout *scanout = &g->parent_obj.scanout[i];

        QTAILQ_FOREACH(res, &g->reslist, next) {
            if (res->resource_id == scanout->resource_id && res->image) {
                show_rectangle(scanout, res->image);
            }
        }
    }
}

typedef struct Kind {
    const char *type;
    void (*words)(Words *words, Object *device);
} Kind;

static const Kind kinds[] = {
    { TYPE_VIRTIO_BLK, virtio_blk_words },
    { TYPE_VIRTIO_SCSI, virtio_scsi_words },
    { "scsi-disk-base", scsi_words },
    { TYPE_IDE_DEVICE, ide_words },
    { TYPE_USB_DEVICE, usb_words },
    { TYPE_VIRTIO_GPU, virtio_gpu_words },
    { "cirrus-vga", falcon_cirrus_words },
    { "rtl8139", falcon_rtl8139_words },
};

typedef struct Record {
    Object *device;
    const Kind *kind;
    char *address;
} Record;

/*
 * The QOM path of a device without an id depends on the order of creation, so
 * it differs between a QEMU that has hot-plugged a device and one that was
 * started with it.  Records are therefore saved by address, which begins with
 * this mark.
 */
#define ADDRESS_MARK '@'

static char *address_of(DeviceState *dev, const Kind *kind)
{
    g_autofree char *path = qdev_get_dev_path(dev);
    IDEDevice *ide = (IDEDevice *)object_dynamic_cast(OBJECT(dev),
                                                      TYPE_IDE_DEVICE);

    return g_strdup_printf("%c%s %s %u", ADDRESS_MARK, kind->type,
                           path ? path : dev->parent_bus->name,
                           ide ? ide->unit : 0);
}

/* NULL after a device has come or gone.  Finding them takes a millisecond. */
static GArray *records;

static void forget_records(DeviceListener *listener, DeviceState *dev)
{
    g_clear_pointer(&records, g_array_unref);
}

static void clear_record(void *record)
{
    g_free(((Record *)record)->address);
}

static int add_record(Object *device, void *opaque)
{
    size_t i;

    for (i = 0; i < ARRAY_SIZE(kinds); i++) {
        if (object_dynamic_cast(device, kinds[i].type) &&
            DEVICE(device)->realized) {
            Record record = { device, &kinds[i],
                              address_of(DEVICE(device), &kinds[i]) };

            g_array_append_val(records, record);
        }
    }
    return 0;
}

static int compare_records(const void *one, const void *other)
{
    return strcmp(((const Record *)one)->address,
                  ((const Record *)other)->address);
}

static void find_records(void)
{
    static DeviceListener listener;

    if (!listener.realize) {
        listener.realize = listener.unrealize = forget_records;
        device_listener_register(&listener);
    }
    if (!records) {
        records = g_array_new(false, false, sizeof(Record));
        g_array_set_clear_func(records, clear_record);
        object_child_foreach_recursive(qdev_get_machine(), add_record, NULL);
        g_array_sort(records, compare_records);
    }
}

void falcon_omitted_save(QEMUFile *f)
{
    guint i, at;

    find_records();
    qemu_put_be32(f, MAGIC);
    qemu_put_be32(f, records->len);
    for (i = 0; i < records->len; i++) {
        const Record *record = &g_array_index(records, Record, i);
        Words words = { .values = record_values };

        record->kind->words(&words, record->device);
        qemu_put_counted_string(f, record->address);
        qemu_put_be32(f, words.next);
        for (at = 0; at < words.next; at++) {
            qemu_put_be32(f, words.values[at]);
        }
    }
}

static void mark_caches_unknown(Notifier *notifier, void *data)
{
    BlockBackend *blk = NULL;

    while ((blk = blk_all_next(blk))) {
        Object *device = OBJECT(blk_get_attached_dev(blk));

        if (object_dynamic_cast(device, TYPE_VIRTIO_BLK) ||
            object_dynamic_cast(device, "scsi-hd") ||
            object_dynamic_cast(device, "ide-hd")) {
            blk_set_cache_unknown(blk, true);
        }
    }
}

void falcon_omitted_expect_migration(void)
{
    static Notifier machine_done = { .notify = mark_caches_unknown };

    qemu_add_machine_init_done_notifier(&machine_done);
}

static const Record *find_record(const char *key)
{
    guint i;

    for (i = 0; i < records->len; i++) {
        const Record *record = &g_array_index(records, Record, i);

        if (!strcmp(key, record->address)) {
            return record;
        }
    }
    return NULL;
}

static void load_record(QEMUFile *f, bool is_first)
{
    Words words = { .loading = true, .values = record_values };
    char key[256];
    const Record *record;
    guint at;

    /* 0.4.0 repeats its records by QOM path.  Before it there are only those. */
    if (!qemu_get_counted_string(f, key) ||
        (is_first && key[0] != ADDRESS_MARK)) {
        qemu_file_set_error(f, -EINVAL);
        return;
    }
    words.count = qemu_get_be32(f);
    if (words.count > WORDS_MAX) {
        qemu_file_set_error(f, -EINVAL);
        return;
    }
    for (at = 0; at < words.count; at++) {
        words.values[at] = qemu_get_be32(f);
    }
    record = find_record(key);
    if (record && !qemu_file_get_error(f)) {
        record->kind->words(&words, record->device);
    }
}

int falcon_omitted_load(QEMUFile *f)
{
    uint32_t count, at;

    find_records();
    mark_caches_unknown(NULL, NULL);
    if (qemu_get_be32(f) != MAGIC) {
        return -EINVAL;
    }
    count = qemu_get_be32(f);
    for (at = 0; at < count && !qemu_file_get_error(f); at++) {
        load_record(f, at == 0);
    }
    return qemu_file_get_error(f);
}
